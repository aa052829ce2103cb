//! Programs for released versions of the crate. If one no longer builds, change the crate, not the program.

mod additions_0_2_0;
mod additions_0_3_0;
mod additions_0_4_0;
mod additions_0_6_0;
mod additions_0_7_0;
mod additions_0_8_0;
mod examples_0_3_0;
mod examples_2e5577c;
mod examples_8871b12;
#[allow(deprecated)]
mod examples_bbf44a1;
mod guide_0_6_0;
#[allow(deprecated)]
mod legacy;
mod rest_0_5_0;
mod service_0_3_0;
mod service_0_6_0;
mod service_0_8_0;
