//! Formats instants as Go does.

use bytes::{BufMut, BytesMut};
use std::fmt::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// 9999-12-31T23:59:59Z, the last second that RFC 3339 can express.
const LAST_SECOND: u64 = 253_402_300_799;

/// Writes an instant as RFC 3339 in UTC, without trailing zeros in the fraction of a second. Clamps
/// it to the years 1970 to 9999.
pub(crate) fn rfc3339(out: &mut BytesMut, instant: SystemTime) {
    let since = instant.duration_since(UNIX_EPOCH).unwrap_or_default();
    let since = since.min(Duration::new(LAST_SECOND, 999_999_999));
    _ = write!(out, "{}", humantime::format_rfc3339_nanos(UNIX_EPOCH + since));
    let zeros = out.iter().rev().skip(1).take_while(|&&digit| digit == b'0').count();
    let point = usize::from(since.subsec_nanos() == 0);
    out.truncate(out.len() - 1 - zeros - point);
    out.put_u8(b'Z');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(write: impl FnOnce(&mut BytesMut)) -> String {
        let mut out = BytesMut::new();
        write(&mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn instants() {
        for (seconds, nanos, expected) in [
            (0, 0, "1970-01-01T00:00:00Z"),
            (951_782_400, 0, "2000-02-29T00:00:00Z"),
            (951_868_799, 500_000_000, "2000-02-29T23:59:59.5Z"),
            (4_107_542_400, 0, "2100-03-01T00:00:00Z"),
            (1_795_327_166, 750_729_693, "2026-11-22T05:59:26.750729693Z"),
            (1_795_327_166, 40_000, "2026-11-22T05:59:26.00004Z"),
            (LAST_SECOND, 1, "9999-12-31T23:59:59.000000001Z"),
            (LAST_SECOND + 1, 5, "9999-12-31T23:59:59.999999999Z"),
        ] {
            let instant = UNIX_EPOCH + Duration::new(seconds, nanos);
            assert_eq!(written(|out| rfc3339(out, instant)), expected);
        }
        assert_eq!(written(|out| rfc3339(out, UNIX_EPOCH - Duration::from_secs(1))), "1970-01-01T00:00:00Z");
    }
}
