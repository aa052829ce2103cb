#![doc = include_str!("README.md")]

pub mod auth;
pub mod fleet;
pub mod history;
pub mod proto;
pub mod replica;
pub mod store;
