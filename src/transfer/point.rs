//! Points in the past of a cluster.

/// The moment directly after a revision, or a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The revision.
    Revision(i64),
    /// Milliseconds since 1970.
    Time(u64),
    /// The newest one of an archive.
    Latest,
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

#[cfg(feature = "server")]
pub(crate) use text::{parse_point, show_time};

#[cfg(feature = "server")]
mod text {
    use super::Point;
    use prost_types::Timestamp;
    use std::str::FromStr;
    use std::time::Duration;

    /// Also accepts how long ago a point was.
    pub(crate) fn parse_point(text: &str) -> Result<Point, String> {
        match crate::text::user_input::duration(text) {
            Ok(ago) if !ago.is_zero() => Ok(Point::Time(
                super::now_ms().saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)),
            )),
            Err(cause) if text.ends_with(char::is_alphabetic) && !text.contains(':') && text != "latest" => {
                Err(cause.to_owned())
            }
            _ => text.parse(),
        }
    }

    /// Formats milliseconds since 1970 so that [`Point`] parses them.
    pub(crate) fn show_time(ms: u64) -> String {
        let since = Duration::from_millis(ms);
        Timestamp { seconds: since.as_secs().cast_signed(), nanos: since.subsec_nanos().cast_signed() }
            .to_string()
    }

    impl Point {
        /// Whether something with this revision and time is not later than the point.
        pub(crate) fn includes(self, revision: i64, wall_ms: u64) -> bool {
            match self {
                Self::Revision(own) => revision <= own,
                Self::Time(own) => wall_ms <= own,
                Self::Latest => true,
            }
        }
    }

    impl FromStr for Point {
        type Err = String;

        fn from_str(text: &str) -> Result<Self, String> {
            if text == "latest" {
                return Ok(Self::Latest);
            }
            // The web page groups the digits of a revision.
            let is_grouped = text.split(',').skip(1).all(|group| group.len() == 3);
            if is_grouped && let Ok(revision @ 1..) = text.replace(',', "").parse() {
                return Ok(Self::Revision(revision));
            }
            crate::text::user_input::time(text)
                .map(Self::Time)
                .map_err(|cause| format!("{text:?} is neither a revision nor a time: {cause}"))
        }
    }

    #[cfg(test)]
    #[test]
    fn points_are_revisions_or_times_with_a_zone() {
        for (text, expected) in [
            ("2030", Some(Point::Revision(2030))),
            ("1970-01-01T00:00:01.5Z", Some(Point::Time(1500))),
            ("1970-01-01 02:00:01+02:00", Some(Point::Time(1000))),
            (&show_time(1_900_000_000_123), Some(Point::Time(1_900_000_000_123))),
            ("2030-05-01T14:30:00", None),
            ("2030-05-01", None),
            ("1969-01-01T00:00:00Z", None),
            ("1,234", Some(Point::Revision(1234))),
            ("1,5", None),
            ("latest", Some(Point::Latest)),
            ("0", None),
            ("10m", None),
        ] {
            assert_eq!(text.parse().ok(), expected, "{text}");
        }
    }
}
