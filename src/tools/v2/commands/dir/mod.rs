//! The commands that create, change and delete directories.

pub(super) mod mkdir;
pub(super) mod rmdir;
pub(super) mod setdir;
pub(super) mod updatedir;
