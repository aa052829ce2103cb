//! Prints a report for a person.

use super::report::{Report, Role, Row, Voters};
use crate::text::printable;
use crate::tools::table;
use bytesize::ByteSize;
use std::fmt::Write as _;
use std::time::Duration;

const TITLES: [&str; 12] = [
    "NAME",
    "ID",
    "ROLE",
    "ADDRESS",
    "ZONE",
    "VERSION",
    "LAG",
    "ROUND TRIP",
    "KEYS",
    "QUOTA",
    "FREE DISK",
    "SECRET",
];

impl Row {
    /// The role in the words of the manual. The JSON keeps those of etcd.
    fn role_in_words(&self) -> String {
        let place = if self.has_vote { "voter" } else { "standby" };
        match (self.role, self.down_for.filter(|seconds| *seconds > 0)) {
            (Role::Down, Some(seconds)) => {
                format!("down for {} ({place})", humantime::format_duration(Duration::from_secs(seconds)))
            }
            (Role::Down, None) => format!("down ({place})"),
            (Role::Silent, _) => format!("silent ({place})"),
            (Role::Leader, _) => "leader".to_owned(),
            (Role::Follower, _) => "follower".to_owned(),
            (Role::Learner, _) => "standby".to_owned(),
        }
    }

    fn cells(&self) -> [String; TITLES.len()] {
        let size = |bytes: Option<u64>| bytes.map(|bytes| ByteSize(bytes).to_string());
        let cells = [
            Some(self.name.clone()),
            Some(self.id.clone()),
            Some(self.role_in_words()),
            self.peer_urls.first().map(|url| url.strip_prefix("http://").unwrap_or(url).to_owned()),
            self.zone.clone(),
            self.version.clone(),
            self.lag.map(|lag| lag.to_string()),
            self.round_trip.map(|seconds| format!("{:.1} ms", seconds * 1e3)),
            size(self.used_bytes),
            size(self.quota_bytes),
            size(self.free_disk_bytes),
            self.secret.clone(),
        ];
        cells.map(|cell| printable(cell.as_deref().unwrap_or("-")).into_owned())
    }
}

impl Report {
    pub(super) fn text(&self) -> String {
        let rows = std::iter::once(TITLES.map(str::to_owned)).chain(self.members.iter().map(Row::cells));
        let mut text =
            if self.members.is_empty() { String::new() } else { table::plain(&rows.collect::<Vec<_>>(), 80) };
        if let Some(line) = self.voters_line() {
            _ = writeln!(text, "{line}");
        }
        if let Some(failures) = self.failures_survived {
            let voters = if failures == 1 { "voter" } else { "voters" };
            let standbys = self
                .ready_standbys
                .map_or_default(|count| format!(" Standbys that can take a vote: {count}."));
            _ = writeln!(text, "The quorum survives the failure of {failures} more {voters}.{standbys}");
        }
        for problem in &self.problems {
            _ = writeln!(text, "Problem: {}", printable(&problem.text));
            for step in &problem.remedy {
                _ = writeln!(text, "  {}", printable(step));
            }
        }
        for notice in &self.notices {
            _ = writeln!(text, "Note: {}.", printable(notice));
        }
        if self.healthy { text + "The cluster is healthy.\n" } else { text }
    }

    fn voters_line(&self) -> Option<String> {
        let Voters { listed, answering, wanted } = self.voters;
        let wanted = wanted?;
        let silent = if answering < listed {
            format!(", {} not answering", listed - answering)
        } else {
            String::new()
        };
        let advice = if listed < wanted && self.ready_standbys == Some(0) {
            " Start more machines. If some run already, `quorate status` there says what they wait for."
        } else {
            ""
        };
        Some(format!("Voters: {listed} of {wanted} wanted{silent}.{advice}"))
    }
}
