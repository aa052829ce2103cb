//! Formats the state as lines of styled text.

use crate::tools::demo::clients::TTL;
use crate::tools::demo::scenario::seconds;
use crate::tools::demo::state::{MemberState, RequestStats, ServiceState, State};
use std::time::{Duration, Instant};

/// Width of the bar that shows a service's remaining TTL.
const BAR_WIDTH: usize = 15;
/// The number of steps in `scenario`.
const STEPS: usize = 6;
/// Maximum number of events on the screen.
const MAX_EVENTS: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Bold,
    Dim,
    Good,
    Bad,
    Warning,
}

/// Styled texts, from left to right.
pub(super) type Line = Vec<(Style, String)>;

/// Returns at most `height` lines: the tables, and as many of the last log lines as fit.
pub(super) fn screen(state: &State, height: usize) -> Vec<Line> {
    let now = Instant::now();
    let (number, title, description) = state.step;
    let mut lines = vec![
        vec![
            (Style::Bold, format!(" quorate demo   {number}/{STEPS}  {title}")),
            (Style::Dim, format!("   {:.1} s   q: quit", now.duration_since(state.started).as_secs_f64())),
        ],
        vec![(Style::Warning, format!(" {description}"))],
        Line::new(),
        heading(&format!(
            " {:<7}{:<17}{:<10}{:<11}{:>6}{:>11}",
            "MEMBER", "CLIENTS", "PROCESS", "STATE", "TERM", "LOG"
        )),
    ];
    lines.extend(state.members.iter().map(member));
    if !state.services.is_empty() {
        lines.push(Line::new());
        let bar = format!("TIME LEFT OF {TTL} s");
        lines.push(heading(&format!(
            " {:<11}{:<17}{bar:<24}{:<5}{:>9}",
            "SERVICE", "ADDRESS", "TTL", "REFRESHES"
        )));
        lines.extend(state.services.iter().map(|(name, state)| service(name, state, now)));
        lines.push(Line::new());
        lines.push(heading(&format!(" {:<26}{:>8}{:>8}{:>14}", "REQUESTS", "OK", "FAILED", "LONGEST PAUSE")));
        lines.push(requests("reads, linearizable", &state.reads, now));
        lines.push(requests("reads, quorum=false", &state.local_reads, now));
        lines.push(requests("writes", &state.writes, now));
        lines.push(Line::new());
        lines.extend(watchers(state));
    }
    lines.push(Line::new());
    let free = height.saturating_sub(lines.len());
    let log = state.log.iter().skip(state.log.len().saturating_sub(free));
    lines.extend(log.map(|(time, text)| {
        vec![(Style::Dim, format!(" {:7.3}  ", time.as_secs_f64())), (Style::Plain, text.clone())]
    }));
    lines.truncate(height);
    lines
}

fn heading(text: &str) -> Line {
    vec![(Style::Dim, text.to_owned())]
}

fn member(member: &MemberState) -> Line {
    let (style, state) = match (&member.pid, &member.status) {
        (None, _) => (Style::Bad, "down"),
        (Some(_), None) => (Style::Warning, "starting"),
        (Some(_), Some(_)) if member.is_leader() => (Style::Good, "leader"),
        (Some(_), Some(_)) if member.knows_leader() => (Style::Plain, "follower"),
        (Some(_), Some(_)) => (Style::Warning, "no leader"),
    };
    let pid = member.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
    let numbers = member.status.as_ref().map_or_else(
        || format!("{:>6}{:>11}", "-", "-"),
        |status| format!("{:>6}{:>11}", status.term, status.applied),
    );
    vec![
        (Style::Bold, format!(" {:<7}", member.name)),
        (Style::Plain, format!("{:<17}{pid:<10}", member.address)),
        (style, format!("{state:<11}")),
        (Style::Plain, numbers),
    ]
}

fn service(name: &str, service: &ServiceState, now: Instant) -> Line {
    let ttl = Duration::from_secs(TTL);
    let left = service.last_refresh().map_or(Duration::ZERO, |at| ttl.saturating_sub(now.duration_since(at)));
    let cells = (left.as_millis() as usize * BAR_WIDTH).div_ceil(ttl.as_millis() as usize);
    let bar = format!("{}{}", "█".repeat(cells), "░".repeat(BAR_WIDTH - cells));
    let (style, note) = match (service.stopped, service.ttl) {
        (true, None) => (Style::Bad, "  expired".to_owned()),
        (true, Some(_)) => (Style::Warning, "  stopped".to_owned()),
        (false, _) => (Style::Good, format!("  at m{}", service.member + 1)),
    };
    let stored_ttl = service.ttl.map_or_else(|| "-".to_owned(), |ttl| ttl.as_secs().to_string());
    vec![
        (Style::Bold, format!(" {name:<11}")),
        (Style::Plain, format!("{:<17}", service.address)),
        (style, bar),
        (
            Style::Plain,
            format!(
                " {:>5}   {stored_ttl:<5}{:>9}",
                format!("{:.1} s", left.as_secs_f64()),
                service.refreshes.len()
            ),
        ),
        (style, note),
    ]
}

fn requests(name: &str, stats: &RequestStats, now: Instant) -> Line {
    let failed = if stats.failed == 0 { Style::Plain } else { Style::Bad };
    vec![
        (Style::Plain, format!(" {name:<26}{:>8}", stats.ok)),
        (failed, format!("{:>8}", stats.failed)),
        (Style::Plain, format!("{:>14}", seconds(stats.longest_gap(now)))),
    ]
}

/// The number of events that each watcher received, and the last events of the first watcher.
fn watchers(state: &State) -> Vec<Line> {
    let counts = state.watchers.iter().enumerate().map(|(i, log)| {
        let errors =
            if log.errors.is_empty() { String::new() } else { format!(", {} ERRORS", log.errors.len()) };
        format!("   {} at m{}: {} events{errors}", i + 1, log.member + 1, log.indexes.len())
    });
    let mut lines = vec![heading(&format!(" WATCHERS{}", counts.collect::<String>()))];
    let recent = state.watchers.first().map_or_default(|log| log.recent.iter());
    for (index, event) in recent.rev().take(MAX_EVENTS).rev() {
        let style = if event.starts_with("expire") { Style::Bad } else { Style::Plain };
        lines.push(vec![(Style::Dim, format!(" {index:>6}  ")), (style, event.clone())]);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::demo::state::SharedState;

    fn text(lines: &[Line]) -> Vec<String> {
        lines.iter().map(|line| line.iter().map(|(_, text)| text.as_str()).collect()).collect()
    }

    #[test]
    fn the_screen_fits_every_height() {
        let member =
            MemberState { name: "m1".into(), address: "127.0.0.1:4001".into(), pid: Some(7), status: None };
        let state = SharedState::new(vec![member], false);
        state.lock().services.insert("apache80", ServiceState::new("10.0.0.11:80", 0));
        (0..50).for_each(|i| state.log(format!("line {i}")));
        for height in [0, 1, 5, 20, 40] {
            let lines = text(&screen(&state.lock(), height));
            assert_eq!(lines.len(), height);
        }
        let lines = text(&screen(&state.lock(), 40));
        assert!(lines[4].contains("m1") && lines[4].contains("starting"), "{lines:#?}");
        assert!(lines[39].ends_with("line 49"), "the newest is last: {lines:#?}");
    }
}
