//! The examples in the guide of the last release. If one no longer builds, change the crate, not the example.

mod guide_0_10_0;
mod service_0_10_0;
