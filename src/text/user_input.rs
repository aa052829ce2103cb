//! Reads what people type: durations, times, sizes and endpoints. Each error names its cause.

use super::comment::refuse_comment;
use super::mask_password;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use reqwest::Url;
use std::time::Duration;

/// Reads `1.5h` as Go does, and also `10min`, `1d12h` or `2 weeks`. A negative duration counts as zero.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    let text = text.trim();
    // Only etcd's flags need signs, and `-1d` is no valid value of theirs.
    let is_go_unit = |c: char| !c.is_alphabetic() || "nuµμmsh".contains(c);
    let negative = text.strip_prefix('-').filter(|rest| rest.chars().all(is_go_unit));
    let length = negative.or_else(|| text.strip_prefix('+')).unwrap_or(text);
    match sum_of_terms(length) {
        _ if length == "0" => Ok(Duration::ZERO),
        _ if text.parse::<f64>().is_ok() => Err("it needs a unit, as in 10s or 10min"),
        _ if text.contains('M') => Err("M could mean minutes or months; write min, or a number of days"),
        Some(_) if negative.is_some() => Ok(Duration::ZERO),
        sum => sum.ok_or("it must be a time such as 30s, 10min or 1d12h"),
    }
}

/// Adds up terms such as `1.5h`, each rounded down to nanoseconds. humantime only names the units, because
/// it refuses most fractions.
fn sum_of_terms(mut text: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    loop {
        let (number, rest) = text.split_at(text.find(|c| !matches!(c, '0'..='9' | '.'))?);
        let rest = rest.trim_start();
        let (unit, rest) = rest.split_at(rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len()));
        let unit = humantime::parse_duration(&format!("1{}", unit.replace('μ', "µ"))).ok()?.as_nanos();

        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return None;
        }
        let whole: u64 = format!("0{whole}").parse().ok()?;
        let fraction =
            fraction.bytes().rev().fold(0, |sum, digit| (sum + u128::from(digit - b'0') * unit) / 10);
        let nanos =
            Some(u128::from(whole) * unit + fraction).filter(|nanos| *nanos <= Duration::MAX.as_nanos())?;
        sum = sum.checked_add(Duration::from_nanos_u128(nanos))?;

        text = rest.trim_start();
        if text.is_empty() {
            return Some(sum);
        }
    }
}

/// A TTL with a unit. It must be whole seconds, because one that was rounded to 0 would never end.
#[cfg(feature = "server")]
pub(crate) fn ttl_seconds(text: &str) -> Option<i64> {
    let ttl = duration(text).ok().filter(|ttl| ttl.subsec_nanos() == 0 && !ttl.is_zero())?;
    ttl.as_secs().try_into().ok()
}

/// Reads `2030-05-01T14:30:00Z` or `2030-05-01 14:30 UTC`. Returns milliseconds since 1970.
#[cfg(feature = "server")]
pub(crate) fn time(text: &str) -> Result<u64, &'static str> {
    const FORM: &str = "it must be a time such as 2030-05-01T14:30:00Z or \"2030-05-01 14:30 UTC\"";
    let text = text.trim().to_ascii_uppercase();
    let (date, rest) = text.split_once(['T', ' ']).filter(|_| text.is_ascii()).ok_or(FORM)?;
    let (clock, zone) =
        rest.split_at(rest.find(|c| !matches!(c, '0'..='9' | ':' | '.')).unwrap_or(rest.len()));
    let seconds = if clock.len() == "14:30".len() { ":00" } else { "" };
    let read =
        |zone| format!("{date}T{clock}{seconds}{zone}").parse::<prost_types::Timestamp>().map_err(|_| FORM);
    let as_utc = read("Z")?;
    // A wrong guess would silently choose another moment.
    let time = match zone.trim() {
        "Z" | "UTC" | "GMT" => as_utc,
        offset if offset.starts_with(['+', '-']) => read(offset)?,
        "" => return Err("the time needs its zone, such as UTC or +02:00"),
        _ => {
            return Err(
                "the name of a zone can have several meanings; write UTC, or an offset such as +02:00",
            );
        }
    };
    let since = std::time::SystemTime::try_from(time)
        .ok()
        .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    since.map(|since| since.as_millis() as u64).ok_or("the time is before 1970")
}

/// Reads a number of bytes. `MB` is a power of 1,000; `M`, `Mi` and `MiB` are powers of 1,024.
#[cfg(feature = "server")]
pub(crate) fn size(text: &str) -> Result<u64, &'static str> {
    let text = text.trim();
    let unit = text.trim_start_matches(|c: char| !c.is_alphabetic());
    let text = match unit {
        _ if text.contains(',') => {
            return Err("a comma could separate decimals or thousands; write 1.5G or 1500M");
        }
        "Kb" | "Mb" | "Gb" | "Tb" => return Err("b could mean bits or bytes; write B"),
        "K" | "M" | "G" | "T" | "k" | "m" | "g" | "t" => format!("{text}iB"),
        _ => text.to_owned(),
    };
    let size = text
        .parse::<bytesize::ByteSize>()
        .map_err(|_| "it must be a size such as 500000, 100MB or 1.5GiB")?;
    // The crate saturates.
    if size.0 < u64::MAX || unit.is_empty() { Ok(size.0) } else { Err("this size is too large") }
}

/// Splits a list of endpoints at its commas, except those in a password.
pub(crate) fn endpoint_names(list: &str) -> impl Iterator<Item = String> {
    let (mut names, mut start) = (Vec::new(), 0);
    for (at, _) in list.match_indices(',') {
        if !is_inside_password(&list[start..at], &list[at + 1..]) {
            names.push(&list[start..at]);
            start = at + 1;
        }
    }
    names.push(&list[start..]);
    let names = names.into_iter().map(|name| name.trim().trim_matches('"'));
    names.filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Whether a login goes on after the comma between these texts. `before` begins with an endpoint.
fn is_inside_password(before: &str, after: &str) -> bool {
    let Some((rest, _)) = after.split_once('@').filter(|(rest, _)| !rest.contains("://")) else {
        return false;
    };
    // In `USER:PASSWORD@HOST,USER:PASSWORD@HOST`, each endpoint has its own login.
    let is_next_login = before.contains('@') && rest.contains(':');
    before.rsplit("://").next().is_some_and(|login| login.contains(':')) && !is_next_login
}

/// Fails if the URL's parser would take a part of the password for the port or the path.
pub(crate) fn check_login(url: &str) -> Result<(), &'static str> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    match rest.rsplit_once('@') {
        Some((login, _)) if login.contains(':') && login.contains(['/', '?', '#', '\\']) => {
            Err("in the password, write %2F for /, %3F for ?, %23 for # and %5C for \\")
        }
        _ => Ok(()),
    }
}

/// The user and the password in the first of these endpoints that has them, for a client that logs in once
/// for all endpoints. A password that was given for TLS must not leave it.
#[cfg(feature = "v3")]
pub(crate) fn login(logins: &[Url], endpoints: &[Url]) -> Option<(String, String)> {
    let has_plain_endpoint = endpoints.iter().any(|url| url.scheme() == "http");
    let is_usable =
        |url: &&Url| !url.username().is_empty() && (url.scheme() == "http" || !has_plain_endpoint);
    let url = logins.iter().find(is_usable)?;
    let decode = |text| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
    Some((decode(url.username()), decode(url.password().unwrap_or_default())))
}

/// Reads a URL, `HOST:PORT` or a Unix socket. `prefers_tls` decides if the scheme does not.
pub(crate) fn endpoint(name: &str, prefers_tls: bool) -> Result<Url, String> {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'?').add(b'#').add(b' ');
    let name = name.trim();
    refuse_comment(&mask_password(name))?;
    let s = if prefers_tls || name.starts_with("unixs:") { "s" } else { "" };
    let text = match (name.split_once(':'), name.split_once("://")) {
        (Some(("unix" | "unixs", path)), _) => {
            format!("unix{s}:{}", utf8_percent_encode(path.strip_prefix("//").unwrap_or(path), ESCAPED))
        }
        (_, Some((scheme, rest))) if ["http", "https"].contains(&&*scheme.to_ascii_lowercase()) => {
            format!("{scheme}://{}", address(rest)?)
        }
        (_, Some((scheme, _))) => return Err(format!("unsupported protocol scheme {scheme:?}")),
        (_, None) => format!("http{s}://{}", address(name)?),
    };
    Url::parse(&text).map_err(|error| error.to_string())
}

/// Go also takes `:2379`, and brackets around any host.
fn address(text: &str) -> Result<String, &'static str> {
    check_login(text)?;
    if text.parse::<std::net::Ipv6Addr>().is_ok() {
        return Err("an IPv6 address needs brackets, as in [::1]:4001");
    }
    Ok(match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) if !host.contains(':') => format!("{host}{rest}"),
        _ if text.starts_with(':') => format!("127.0.0.1{text}"),
        _ => text.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_decide_if_the_scheme_does_not() {
        for (name, plain, secure) in [
            ("h:1", "http://h:1/", "https://h:1/"),
            (":1", "http://127.0.0.1:1/", "https://127.0.0.1:1/"),
            ("[::1]:1", "http://[::1]:1/", "https://[::1]:1/"),
            ("http://h:1", "http://h:1/", "http://h:1/"),
            ("https://h:1", "https://h:1/", "https://h:1/"),
            ("[127.0.0.1]:1", "http://127.0.0.1:1/", "https://127.0.0.1:1/"),
            ("HTTP://[h]:1 ", "http://h:1/", "http://h:1/"),
            ("unix://h:1", "unix:h:1", "unixs:h:1"),
            ("unixs:///a/b?", "unixs:/a/b%3F", "unixs:/a/b%3F"),
        ] {
            let parsed = [false, true].map(|tls| String::from(endpoint(name, tls).unwrap()));
            assert_eq!(parsed, [plain, secure]);
        }
        assert!(endpoint("ftp://h", false).is_err() && endpoint("h:x", false).is_err());
    }

    #[test]
    fn a_password_is_never_split() {
        for names in [
            &["http://u:a,b@h:1", "http://h:2"][..],
            &["h:1", "http://u:1,b:c,@h:2", "h:3"],
            &["u:a,b@h:1"],
            &["http://u:a@b,c@h:1"],
            &["u:a@h:1", "u:a@h:2"],
        ] {
            assert_eq!(endpoint_names(&names.join(",")).collect::<Vec<_>>(), names);
        }
        for password in ["a/b", "12/b", "/b", "12#b", "12?b", "a@b/c", "a #b"] {
            let error = endpoint(&format!("http://u:{password}@h:1"), false).unwrap_err();
            assert!(error.starts_with("in the password, write %2F"), "{password}: {error}");
        }
    }

    #[cfg(feature = "v3")]
    #[test]
    fn a_login_is_decoded_and_stays_inside_tls() {
        let urls = ["https://u:a%2F,b@h:1", "http://h:2"].map(|name| endpoint(name, false).unwrap());
        assert_eq!(login(&urls, &urls[..1]), Some(("u".to_owned(), "a/,b".to_owned())));
        assert_eq!(login(&urls, &urls), None);
    }

    #[test]
    fn durations() {
        for (text, millis) in [
            ("1h2m3.5s", 3_723_500),
            ("300ms", 300),
            ("0", 0),
            ("-1s", 0),
            (".5s", 500),
            ("+1.5h", 5_400_000),
            ("1000μs1000µs1000us", 3),
            ("10min", 600_000),
            ("1d12h", 129_600_000),
            ("1w", 604_800_000),
            ("2 hours", 7_200_000),
            ("1h 30 min", 5_400_000),
            ("0.1d", 8_640_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in
            ["", "1", "s", "1x", "1s2", "1.2.3s", "-", "10M", "-1d", "1 5s", "1. 5s", ".s", "1h-1s", "1e3s"]
        {
            assert!(duration(text).is_err(), "{text}");
        }
        for text in ["18446744073709551616s", "18446744073709551615y", "18446744073709551615s1s"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    /// The numbers are those of Go's `time.ParseDuration`.
    #[test]
    fn fractions_of_durations() {
        for (text, nanos) in [
            ("0.333h", 1_198_800_000_000),
            ("5.s", 5_000_000_000),
            ("1m.5s", 60_500_000_000),
            ("3.3333333333333335s", 3_333_333_333),
            ("0.30000000000000004s", 300_000_000),
            ("0.0001h", 360_000_000),
            ("1.9ns", 1),
            ("0.5s0.5s", 1_000_000_000),
            ("0.100000000000000000000000000000000000000000h", 360_000_000_000),
            ("2562047h47m16.854775807s", i64::MAX as u64),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_nanos(nanos)), "{text}");
        }
    }

    #[test]
    fn times() {
        for text in [
            "1970-01-01T00:01:00Z",
            "1970-01-01 00:01 UTC",
            "1970-01-01 02:01 +02:00",
            "1970-01-01t01:01:00.0+0100",
        ] {
            assert_eq!(time(text), Ok(60_000), "{text}");
        }
        for (text, cause) in [
            ("2030-05-01 14:30", "needs its zone"),
            ("2030-05-01 14:30 CST", "several"),
            ("2030-05-01", "such as"),
            ("01/05/2030 14:30 UTC", "such as"),
            ("1969-01-01T00:00Z", "1970"),
        ] {
            assert!(time(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn sizes() {
        for (text, bytes) in [
            ("500", 500),
            ("64K", 64 << 10),
            ("100MB", 100_000_000),
            ("1Gi", 1 << 30),
            ("1.5G", 3 << 29),
            ("2 GiB", 2 << 30),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in ["", "-1", "1,5G", "100Mb", "99999999999G", "G", "1x"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
