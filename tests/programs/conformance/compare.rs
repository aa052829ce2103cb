//! Compares two responses: status, headers and body, byte for byte.
//!
//! IDs and positions in the raft log are ignored. Times may differ by a second. Indexes must be
//! equal, because both servers are at the same index when a comparison starts.

use crate::support::http::{Request, Response};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// Largest difference between two times, in seconds.
const CLOCK_TOLERANCE: f64 = 1.2;

/// Describes the first difference in one line.
pub(crate) fn difference(request: &Request, theirs: &Response, ours: &Response) -> Option<String> {
    difference_with_delay(request, theirs, ours, Duration::ZERO)
}

/// Like [`difference`], if one of the servers may have been late by up to `delay`.
pub(crate) fn difference_with_delay(
    request: &Request,
    theirs: &Response,
    ours: &Response,
    delay: Duration,
) -> Option<String> {
    if theirs.status == 0 {
        return Some("no response to compare with".to_owned());
    }
    if theirs.status != ours.status {
        return Some(format!("status: {} from etcd, {} from Quorate", theirs.status, ours.status));
    }
    let (their_headers, our_headers) = (headers(theirs), headers(ours));
    if their_headers != our_headers {
        return Some(format!("headers: {their_headers:?} from etcd, {our_headers:?} from Quorate"));
    }
    if theirs.complete != ours.complete {
        return Some(format!("complete: {} from etcd, {} from Quorate", theirs.complete, ours.complete));
    }
    let tolerance = CLOCK_TOLERANCE + delay.as_secs_f64();
    bodies_within(&theirs.body, &ours.body, !request.has_flag("sorted"), tolerance)
}

/// The compared headers, sorted. `*` replaces values that always differ.
pub(crate) fn headers(response: &Response) -> Vec<(&str, &str)> {
    let mut headers: Vec<_> = response
        .headers
        .iter()
        .map(|(name, value)| (&name[..], &value[..]))
        .filter(|(name, _)| !matches!(*name, "Date" | "Content-Length" | "Transfer-Encoding"))
        .map(|(name, value)| match name {
            "X-Etcd-Cluster-Id" | "X-Raft-Index" | "X-Raft-Term" => (name, "*"),
            _ => (name, value),
        })
        .collect();
    headers.sort_unstable();
    headers
}

/// Describes the first difference between two bodies.
///
/// Without `sorted=true`, etcd lists the nodes of a directory in random order; `in_any_order`
/// ignores the order.
pub(crate) fn bodies(theirs: &[u8], ours: &[u8], in_any_order: bool) -> Option<String> {
    bodies_within(theirs, ours, in_any_order, CLOCK_TOLERANCE)
}

fn bodies_within(theirs: &[u8], ours: &[u8], in_any_order: bool, tolerance: f64) -> Option<String> {
    if theirs == ours {
        return None;
    }
    let (mut their_text, their_times) = split_times(theirs);
    let (mut our_text, our_times) = split_times(ours);
    if in_any_order && their_text != our_text {
        // The times were removed before, and are compared as a multiset.
        their_text = sort_arrays(&their_text).unwrap_or(their_text);
        our_text = sort_arrays(&our_text).unwrap_or(our_text);
    }
    if their_text != our_text {
        return Some("the bodies differ".to_owned());
    }
    for (field, times) in &their_times {
        let close = our_times.get(field).is_some_and(|ours| are_close(times, ours, tolerance));
        if !close {
            return Some(format!("{field}: {times:?} from etcd, {:?} from Quorate", our_times.get(field)));
        }
    }
    None
}

fn are_close(theirs: &[f64], ours: &[f64], tolerance: f64) -> bool {
    let sorted = |times: &[f64]| {
        let mut times = times.to_vec();
        times.sort_unstable_by(f64::total_cmp);
        times
    };
    let (theirs, ours) = (sorted(theirs), sorted(ours));
    theirs.len() == ours.len() && theirs.iter().zip(&ours).all(|(a, b)| (a - b).abs() <= tolerance)
}

/// Removes the times from a body. Returns the rest, and the times in seconds by field.
///
/// Keys and values cannot contain these fields, because their quotes are escaped.
fn split_times(body: &[u8]) -> (String, BTreeMap<&'static str, Vec<f64>>) {
    let body = String::from_utf8_lossy(body);
    let mut text = String::with_capacity(body.len());
    let mut times = BTreeMap::<_, Vec<f64>>::new();
    let mut rest = &body[..];
    while let Some((field, at)) = ["\"expiration\":\"", "\"ttl\":"]
        .into_iter()
        .filter_map(|field| Some((field, rest.find(field)? + field.len())))
        .min_by_key(|(_, at)| *at)
    {
        text.push_str(&rest[..at]);
        rest = &rest[at..];
        let end = rest.find(['"', ',', '}']).unwrap_or(rest.len());
        let (name, time) = match field {
            "\"ttl\":" => ("ttl", rest[..end].parse().ok()),
            _ if rest.starts_with(['+', '-']) => ("expiration", rest[..end].parse().ok()),
            _ => ("expiration", seconds(&rest[..end])),
        };
        match time {
            Some(time) => times.entry(name).or_default().push(time),
            None => text.push_str(&rest[..end]), // malformed: compare it as text
        }
        rest = &rest[end..];
    }
    text.push_str(rest);
    (text, times)
}

/// Makes expiration times relative to now, such as `+4.98`, to compare responses of different days.
pub(crate) fn relative(body: &[u8]) -> Vec<u8> {
    const FIELD: &str = "\"expiration\":\"";
    let body = String::from_utf8_lossy(body).into_owned();
    let since_epoch =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    let now = seconds("1970-01-01T00:00:00Z").unwrap_or_default() + since_epoch;
    let mut parts = body.split(FIELD);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (instant, rest) = part.split_once('"').unwrap_or((part, ""));
        let relative = seconds(instant).map_or(instant.to_owned(), |at| format!("{:+.2}", at - now));
        text.extend([FIELD, &relative, "\"", rest]);
    }
    text.into_bytes()
}

/// Removes the negative TTLs, which an event only has if its key expired at least a second late.
pub(crate) fn without_negative_ttls(body: &[u8]) -> Vec<u8> {
    let body = String::from_utf8_lossy(body);
    let mut parts = body.split(",\"ttl\":-");
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit())));
    text.into_bytes()
}

/// Parses a time such as `2026-11-22T05:59:26.750729693Z`. Returns seconds since 0000-03-01.
fn seconds(instant: &str) -> Option<f64> {
    let (date, time) = instant.strip_suffix('Z')?.split_once('T')?;
    let numbers = |text: &str, separator| {
        text.split(separator).map(|part| part.parse().ok()).collect::<Option<Vec<f64>>>()
    };
    let (date, time) = (numbers(date, '-')?, numbers(time, ':')?);
    let ([year, month, day], [hour, minute, second]) = (&date[..], &time[..]) else { return None };
    // With years that begin in March, the leap day is the last day of a year.
    let (year, month) = if *month > 2.0 { (*year, month - 3.0) } else { (year - 1.0, month + 9.0) };
    let leap_days = (year / 4.0).floor() - (year / 100.0).floor() + (year / 400.0).floor();
    let days = 365.0 * year + leap_days + ((153.0 * month + 2.0) / 5.0).floor() + day;
    Some(days * 86_400.0 + hour * 3600.0 + minute * 60.0 + second)
}

/// Sorts all arrays in a JSON text.
fn sort_arrays(body: &str) -> Option<String> {
    // `split_times` has removed the values of these fields.
    let body = body.replace("\"ttl\":,", "\"ttl\":0,").replace("\"ttl\":}", "\"ttl\":0}");
    let mut value: Value = serde_json::from_str(&body).ok()?;
    sort(&mut value);
    Some(value.to_string())
}

fn sort(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(sort);
            items.sort_by_cached_key(Value::to_string);
        }
        Value::Object(fields) => fields.values_mut().for_each(sort),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_may_differ_by_a_second() {
        let body = |time: &str, ttl: u32| {
            format!(
                r#"{{"node":{{"key":"/\"ttl\":9","expiration":"{time}","ttl":{ttl},"modifiedIndex":5}}}}"#
            )
            .into_bytes()
        };
        let theirs = body("2026-12-31T23:59:59.9Z", 5);
        assert_eq!(bodies(&theirs, &body("2027-01-01T00:00:00.5Z", 6), false), None);
        assert!(
            bodies(&theirs, &body("2027-01-01T00:00:01.2Z", 5), false)
                .is_some_and(|what| what.contains("expiration"))
        );
        assert!(
            bodies(&theirs, &body("2026-12-31T23:59:59.9Z", 7), false)
                .is_some_and(|what| what.contains("ttl"))
        );
        assert!(bodies(&theirs, &body("2026-12-31T23:59:59.9", 5), false).is_some());
    }

    #[test]
    fn the_order_matters_unless_it_is_ignored() {
        let (one, other) =
            (br#"{"nodes":[{"key":"/a"},{"key":"/b"}]}"#, br#"{"nodes":[{"key":"/b"},{"key":"/a"}]}"#);
        assert_eq!(bodies(one, other, true), None);
        assert!(bodies(one, other, false).is_some());
        assert!(bodies(one, br#"{"nodes":[{"key":"/b"},{"key":"/c"}]}"#, true).is_some());
    }
}
