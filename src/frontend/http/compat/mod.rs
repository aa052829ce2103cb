//! Reproduces exactly how Go's standard library reads and writes HTTP.
//!
//! etcd is written in Go, and its clients depend on details such as the text of an error, the
//! escapes in JSON or the decimals of a timestamp. The expected values in the tests are from
//! responses of etcd 3.4.23.

pub(crate) mod form;
pub(crate) mod head;
pub(crate) mod json;
pub(crate) mod time;
pub(crate) mod url;
