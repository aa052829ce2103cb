//! The endpoints for operators: health, metrics, backups, undo, limits, self-healing, migrations, upgrades and the web page.

pub(crate) mod advice;
pub(super) mod archive;
pub(super) mod backup;
pub(super) mod healing;
pub(super) mod health;
pub(super) mod limits;
pub(super) mod log_level;
pub(super) mod member_status;
pub(super) mod metrics;
pub(super) mod migration;
mod parameters;
mod process;
pub(super) mod requests;
pub(super) mod status;
pub(crate) mod status_document;
pub(super) mod undo;
pub(super) mod upgrade;
pub(super) mod v3_lists;
pub(super) mod web;
