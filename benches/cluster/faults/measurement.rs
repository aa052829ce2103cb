//! What the measurements of all faults share.

use crate::failure::Failure;
use crate::figures::Unit;
use crate::process::Member;
use std::time::Duration;

/// A request fails after this time. It is longer than the members' own timeout.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one measurement.
pub(super) struct Measured {
    pub(super) title: String,
    pub(super) unit: Unit,
    /// `None` if the awaited event did not come within the measurement.
    pub(super) value: Option<f64>,
}

impl Measured {
    pub(super) fn time(title: String, time: Option<Duration>) -> Self {
        Self { title, unit: Unit::Time, value: time.map(|time| time.as_nanos() as f64) }
    }
}

/// A client that uses only this member.
pub(super) fn client(member: &Member) -> Result<quorate::v3::Client, Failure> {
    let builder = quorate::Client::builder().follow_members(false).timeout(TIMEOUT).total_timeout(TIMEOUT);
    Ok(builder.build([member.url()])?.v3())
}
