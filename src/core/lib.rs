#![doc = include_str!("README.md")]

pub mod auth;
pub mod fleet;
pub mod proto;
pub mod replica;
pub mod store;
pub mod strict;
