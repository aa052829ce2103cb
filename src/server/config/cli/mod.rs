//! Reads the configuration of the program `quorate` from the command line, the environment and a file.

mod draft;
mod file;
mod flags;
mod help;
mod manual;
mod report;
mod secret;
mod setting;
mod table;
#[cfg(test)]
mod tests;

pub use file::read_text;
pub use flags::{Invocation, ReadFile, UsageError, parse, parse_as_etcd3};
pub use manual::command;
pub(crate) use setting::suggestion;
