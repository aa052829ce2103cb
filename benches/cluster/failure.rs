//! The error type of the benchmark.

use std::error::Error;

/// An error message for the user of the benchmark.
pub(crate) type Failure = Box<dyn Error + Send + Sync>;
