//! The etcd v3 API: gRPC and its JSON gateway. `README.md` in this folder describes it for users.
//!
//! `grpc` and `gateway` turn a request into protobuf messages, and look up its method in `methods`.
//! `invoke` applies the rules that all calls share, and runs a function of `services`. So no service
//! knows which protocol its client uses.

mod admission;
mod call;
pub(crate) mod error;
pub(crate) mod gateway;
pub(crate) mod grpc;
pub(crate) mod in_process;
mod interruption;
mod invoke;
mod json;
mod lease_rights;
mod login_retry;
mod messages;
mod methods;
mod responder;
mod services;
mod validate;
