//! The state of each instance, from its keys and its history.

use crate::text::printable;
use crate::tools::check::escaped;
use crate::tools::lookup::{Address, Entry, Instance, Omission, Prefix, without_room};
use crate::tools::table;
use crate::transfer::point::show_time;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// An instance flaps if its key has gone this often. A restart or two are ordinary.
const FLAPPING_LOSSES: usize = 3;

/// A longer reason is cut, in characters. Any client can write the key.
const REASON_CHARS_MAX: usize = 500;

/// A longer cell does not widen its column, in characters.
const COLUMN_CHARS_MAX: usize = 48;

pub(super) struct History {
    /// The events are complete from this time on, in milliseconds since 1970.
    pub(super) begins_ms: u64,
    /// Those of each instance are in order, the oldest first.
    pub(super) events: Vec<Event>,
    /// The value that the key below `_down` had after the last loss of an instance, if that key is gone too.
    pub(super) reasons: BTreeMap<Instance, Vec<u8>>,
}

pub(super) struct Event {
    pub(super) instance: Instance,
    pub(super) transition: Transition,
    pub(super) time_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transition {
    Registered,
    Expired,
    Removed,
    /// The key was gone already, and the reason for that has expired.
    Abandoned,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Up,
    /// The key exists, but its value is no address.
    Invalid,
    /// The announcer runs, and its check fails.
    Down,
    Expired,
    #[default]
    Removed,
}

impl State {
    fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Invalid => "invalid",
            Self::Down => "down",
            Self::Expired => "expired",
            Self::Removed => "removed",
        }
    }
}

#[derive(Default)]
struct Row {
    state: State,
    /// `None` if the state is older than the history.
    since_ms: Option<u64>,
    address: Option<Address>,
    reason: Option<String>,
    /// What the DNS leaves out of an instance that is up.
    omission: Option<Omission>,
    /// How often the key has gone.
    losses: usize,
    last_loss: Option<Loss>,
}

struct Loss {
    time_ms: u64,
    /// The reason that the announcer gave, or else `expired` or `removed`.
    reason: String,
}

impl Row {
    /// The last loss, unless the state and its reason say the same.
    fn earlier_loss(&self) -> Option<&Loss> {
        self.last_loss.as_ref().filter(|loss| self.state != State::Down && loss.reason != self.state.name())
    }
}

/// The value of a key below `_down`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Sickness {
    since: String,
    reason: Option<String>,
}

impl Sickness {
    fn parse(value: &[u8]) -> Self {
        let Self { since, reason } = serde_json::from_slice(value).unwrap_or_default();
        Self { since, reason: reason.map(|reason| reason.chars().take(REASON_CHARS_MAX).collect()) }
    }
}

pub(super) struct Report<'a> {
    prefix: &'a Prefix,
    /// In the order of the services, and then of their instances.
    rows: Vec<(Instance, Row)>,
    history_begins_ms: Option<u64>,
}

impl<'a> Report<'a> {
    /// `pairs` are the keys below the prefix, with their values.
    pub(super) fn new<'k>(
        prefix: &'a Prefix,
        pairs: impl Iterator<Item = (&'k [u8], &'k [u8])>,
        history: Option<&History>,
    ) -> Self {
        let mut rows = BTreeMap::<Instance, Row>::new();
        for event in history.iter().flat_map(|history| &history.events) {
            let row = rows.entry(event.instance.clone()).or_default();
            row.state = match event.transition {
                Transition::Expired | Transition::Abandoned => State::Expired,
                Transition::Registered | Transition::Removed => State::Removed,
            };
            row.since_ms = Some(event.time_ms);
            if matches!(event.transition, Transition::Expired | Transition::Removed) {
                let given =
                    history.and_then(|history| Sickness::parse(history.reasons.get(&event.instance)?).reason);
                let reason = given.unwrap_or_else(|| row.state.name().to_owned());
                row.losses += 1;
                row.last_loss = Some(Loss { time_ms: event.time_ms, reason });
            }
        }

        // The present keys override the history. The key of an instance wins, because consumers use it.
        let (mut registered, mut down) = (BTreeMap::new(), BTreeMap::new());
        for (key, value) in pairs {
            match prefix.entry(key) {
                Some(Entry::Registered(instance)) => _ = registered.insert(instance, value),
                Some(Entry::Down(instance)) => _ = down.insert(instance, value),
                None => {}
            }
        }
        for (instance, value) in down.into_iter().filter(|(instance, _)| !registered.contains_key(instance)) {
            let Sickness { since, reason } = Sickness::parse(value);
            let row = rows.entry(instance).or_default();
            row.state = State::Down;
            row.since_ms = crate::text::user_input::time(&since).ok().or(row.since_ms);
            row.reason = reason;
        }
        for (instance, value) in registered {
            let row = rows.entry(instance.clone()).or_default();
            match Address::parse(value) {
                Ok(address) => {
                    row.omission = Omission::of(&instance, &address);
                    (row.state, row.address) = (State::Up, Some(address));
                }
                Err(invalid) => (row.state, row.reason) = (State::Invalid, Some(invalid.to_string())),
            }
        }

        let mut rows: Vec<_> = rows.into_iter().collect();
        rows.sort_by(|(one, _), (other, _)| one.service().cmp(other.service()));
        for service in rows.chunk_by_mut(|(one, _), (other, _)| one.service() == other.service()) {
            let addresses =
                service.iter().filter_map(|(instance, row)| Some((instance, row.address.as_ref()?)));
            let left_out: BTreeSet<Instance> = without_room(addresses).into_iter().cloned().collect();
            for (_, row) in service.iter_mut().filter(|(instance, _)| left_out.contains(instance)) {
                row.omission = row.omission.filter(|it| *it == Omission::Service).or(Some(Omission::NoRoom));
            }
        }
        Self { prefix, rows, history_begins_ms: history.map(|history| history.begins_ms) }
    }

    pub(super) fn json(&self) -> String {
        let describe = |(instance, row): &(Instance, Row)| {
            json!({
                "instance": instance.name(),
                "key": self.prefix.key(instance),
                "state": row.state.name(),
                "since": row.since_ms.map(show_time),
                "address": row.address.as_ref().map(Address::to_string),
                "reason": row.reason,
                "dns": row.omission.map(|omission| omission.to_string()),
                "losses": row.losses,
                "flapping": row.losses >= FLAPPING_LOSSES,
                "lastLoss": row.earlier_loss().map(|loss| json!({"time": show_time(loss.time_ms), "reason": loss.reason})),
            })
        };
        let services = self.rows.chunk_by(|(one, _), (other, _)| one.service() == other.service());
        let services: Vec<_> = services
            .map(|rows| json!({"name": rows[0].0.service(), "instances": rows.iter().map(describe).collect::<Vec<_>>()}))
            .collect();
        escaped(&json!({"services": services, "historyBegins": self.history_begins_ms.map(show_time)})) + "\n"
    }

    pub(super) fn text(&self, now_ms: u64) -> String {
        let age = |ms: u64| show_age(now_ms.saturating_sub(ms) / 1000);
        let mut lines = vec![["SERVICE", "INSTANCE", "STATE", "FOR", "ADDRESS", "NOTE"].map(str::to_owned)];
        let mut counts = BTreeMap::<State, usize>::new();
        for (instance, row) in &self.rows {
            *counts.entry(row.state).or_default() += 1;
            // A key that is older than the history has existed for all of it.
            let at_least = self.history_begins_ms.filter(|_| row.state != State::Down);
            let flapping =
                (row.losses >= FLAPPING_LOSSES).then(|| format!("flapping: gone {} times", row.losses));
            let omission = row.omission.map(|omission| format!("in DNS, it is {omission}"));
            let loss = row
                .earlier_loss()
                .map(|loss| format!("last lost {} ago: {}", age(loss.time_ms), loss.reason));
            let cells = [
                Some(instance.service().to_owned()),
                Some(instance.name().to_owned()).filter(|name| !name.is_empty()),
                Some(row.state.name().to_owned()),
                row.since_ms.map(age).or_else(|| Some(format!(">{}", age(at_least?)))),
                row.address.as_ref().map(Address::to_string),
                Some(
                    flapping
                        .into_iter()
                        .chain(row.reason.clone())
                        .chain(omission)
                        .chain(loss)
                        .collect::<Vec<_>>()
                        .join("; "),
                ),
            ];
            lines.push(cells.map(|cell| printable(cell.as_deref().unwrap_or("-")).into_owned()));
        }

        let mut text = if self.rows.is_empty() {
            format!("There are no instances below {}.", printable(self.prefix.as_str()))
        } else {
            let counts = counts.iter().map(|(state, count)| format!("{count} {}", state.name()));
            format!("{}{}.", table::plain(&lines, COLUMN_CHARS_MAX), counts.collect::<Vec<_>>().join(", "))
        };
        if let Some(begins) = self.history_begins_ms {
            _ = write!(text, " This covers the changes of the last {}.", age(begins));
        }
        text + "\n"
    }
}

/// Rounds down to the largest unit of which there are two, or which fits exactly.
fn show_age(seconds: u64) -> String {
    let units = [(86_400, "d"), (3600, "h"), (60, "min")];
    let unit = units.into_iter().find(|(length, _)| seconds == *length || seconds >= 2 * length);
    let (length, name) = unit.unwrap_or((1, "s"));
    format!("{}{name}", seconds / length)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 1970-01-02T00:00:00Z
    const NOW_MS: u64 = 86_400_000;

    const PAIRS: [(&str, &str); 8] = [
        ("/s/_down/mail", "not JSON"),
        ("/s/web-old/1", "x"),
        ("/s/web/1", "10.0.0.1:80"),
        ("/s/web/2", "10.0.0.2:80"),
        ("/s/web/_down/2", r#"{"reason":"of another announcer"}"#),
        ("/s/web/_down/3", r#"{"since":"1970-01-01T23:59:20Z","reason":"a\n\u001b[2J"}"#),
        ("/s/web/_other", "10.0.0.9:80"),
        ("/s/web", "10.0.0.8:80"),
    ];

    fn report<'a>(prefix: &'a Prefix, history: Option<&History>) -> Report<'a> {
        Report::new(prefix, PAIRS.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes())), history)
    }

    fn history(prefix: &Prefix) -> History {
        use Transition::{Expired, Registered, Removed};
        let events = [
            ("2", Removed, 900),
            ("2", Registered, 800),
            ("2", Expired, 700),
            ("2", Registered, 600),
            ("2", Removed, 500),
            ("2", Registered, 400),
            ("4", Expired, 300),
            ("3", Removed, 39),
            ("5", Expired, 30),
            ("5", Registered, 20),
            ("5", Removed, 10),
        ];
        let event = |(name, transition, age): (&str, Transition, u64)| Event {
            instance: prefix.instance(format!("/s/web/{name}").as_bytes()).unwrap(),
            transition,
            time_ms: NOW_MS - age * 1000,
        };
        let reasons =
            [(prefix.instance(b"/s/web/2").unwrap(), br#"{"reason":"status 500"}"#.to_vec())].into();
        History { begins_ms: NOW_MS - 3_600_000, events: events.map(event).into(), reasons }
    }

    #[test]
    fn the_table_has_each_state_with_its_age() {
        let prefix = "/s".parse().unwrap();
        let expected = r"SERVICE  INSTANCE  STATE    FOR   ADDRESS      NOTE
mail     -         down     -     -
web      -         up       >1h   10.0.0.8:80
web      1         up       >1h   10.0.0.1:80
web      2         up       6min  10.0.0.2:80  flapping: gone 3 times; last lost 8min ago: status 500
web      3         down     40s   -            a\n\u{1b}[2J
web      4         expired  5min  -
web      5         removed  10s   -
web-old  1         invalid  >1h   -            the value is not HOST:PORT
3 up, 1 invalid, 2 down, 1 expired, 1 removed. This covers the changes of the last 1h.
";
        assert_eq!(report(&prefix, Some(&history(&prefix))).text(NOW_MS), expected);
    }

    #[test]
    fn without_a_history_no_age_is_guessed() {
        let prefix = "/s".parse().unwrap();
        let text = report(&prefix, None).text(NOW_MS);
        assert!(!text.contains('>') && text.ends_with("3 up, 1 invalid, 2 down.\n"), "{text}");
        let empty = Report::new(&prefix, std::iter::empty(), None);
        assert_eq!(empty.text(NOW_MS), "There are no instances below /s/.\n");
    }

    #[test]
    fn json_groups_the_instances_by_service() {
        let prefix = "/s".parse().unwrap();
        let json: serde_json::Value =
            serde_json::from_str(&report(&prefix, Some(&history(&prefix))).json()).unwrap();
        assert_eq!(json["historyBegins"], "1970-01-01T23:00:00Z");
        assert_eq!(json["services"].as_array().unwrap().len(), 3);
        let expected = json!({
            "instance": "2", "key": "/s/web/2", "state": "up", "since": "1970-01-01T23:53:20Z",
            "address": "10.0.0.2:80", "reason": null, "dns": null, "losses": 3, "flapping": true,
            "lastLoss": {"time": "1970-01-01T23:51:40Z", "reason": "status 500"},
        });
        assert_eq!(json["services"][1]["instances"][2], expected);
    }

    #[test]
    fn a_note_says_what_the_dns_leaves_out() {
        let prefix = "/s".parse().unwrap();
        for (key, value, note) in [
            ("/s/web/1", "core-01:80", "left out of the A and AAAA records: the host is not an IP address"),
            ("/s/web/1", r#"{"host":"10.0.0.1"}"#, "left out of the SRV records: there is no port"),
            ("/s/user.rpc/1", "10.0.0.1:80", "left out: the name of a service must have at most 62"),
        ] {
            let report = Report::new(&prefix, [(key.as_bytes(), value.as_bytes())].into_iter(), None);
            assert!(report.text(NOW_MS).contains(&format!("in DNS, it is {note}")), "{key} = {value}");
            assert!(report.json().contains(&format!(r#""dns":"{note}"#)), "{key} = {value}");
        }
    }

    #[test]
    fn ages_are_rounded_down() {
        let ages = [0, 60, 119, 120, 3600, 7199, 7200, 86_400, 200_000].map(show_age);
        assert_eq!(ages, ["0s", "1min", "119s", "2min", "1h", "119min", "2h", "1d", "2d"]);
    }
}
