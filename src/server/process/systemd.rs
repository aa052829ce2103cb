//! Tells systemd whether this member is ready, and what it is waiting for. See sd_notify(3).

use crate::fleet::{Machine, MemberStart, Readiness, StartSignal};
use crate::member::{Member, Status, Summary, Traffic};
use crate::system::abstract_socket;
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

/// Each message before the signal asks systemd to wait this much longer.
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(30);

/// systemd hangs if it does not read a message within this time.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// A core thread that was idle for longer is stuck. Its member sends no more signs of life.
const CORE_DELAY_MAX: Duration = Duration::from_secs(30);

pub(super) fn readiness_of(
    status: &Status,
    summary: &Summary,
    is_announced: bool,
    machine: &Machine,
) -> Readiness {
    let start = MemberStart {
        has_data: summary.raft_index > 0,
        has_met_cluster: status.condition.leader != 0
            || status.leader_contact.is_some()
            || machine.has_seen_quorum(),
        is_announced,
        is_on_probation: status.probation(summary).is_some(),
    };
    start.readiness()
}

/// The connection to the service manager. Does nothing if systemd has not started this process with
/// `Type=notify`.
pub(super) struct Systemd {
    socket: Option<OsString>,
    /// The value of `WatchdogSec=` in the unit.
    watchdog: Option<Duration>,
    /// The last status that was delivered.
    status: String,
    /// Whether `READY=1` was delivered since the start or the last reload.
    is_ready_known: Cell<bool>,
    started: Instant,
    signal: StartSignal,
    /// The member replaces an etcd. A playbook must not take it for a working one while it waits.
    pub(super) takes_over: bool,
}

impl Systemd {
    pub(super) fn from_env() -> Self {
        Self::new(std::env::var_os("NOTIFY_SOCKET"), &std::env::var("WATCHDOG_USEC").unwrap_or_default())
    }

    fn new(socket: Option<OsString>, watchdog_usec: &str) -> Self {
        let watchdog = watchdog_usec.parse().ok().filter(|&usec| usec > 0).map(Duration::from_micros);
        Self {
            socket: socket.filter(|socket| !socket.is_empty()),
            watchdog,
            status: String::new(),
            is_ready_known: Cell::new(false),
            started: Instant::now(),
            signal: StartSignal::default(),
            takes_over: false,
        }
    }

    /// Returns the time between two updates: `longest`, unless the watchdog needs them more often.
    pub(super) fn interval(&self, longest: Duration) -> Duration {
        // sd_watchdog_enabled(3) recommends half of the timeout.
        self.watchdog.map_or(longest, |timeout| longest.min(timeout / 2))
    }

    pub(super) fn is_present(&self) -> bool {
        self.socket.is_some()
    }

    /// Call this function after each [`Self::interval`]. The member listens for clients. `core_delay` is the time
    /// since its core thread last did anything.
    pub(super) fn update(&mut self, status: &str, readiness: Readiness, core_delay: Duration) {
        if self.socket.is_none() {
            return;
        }
        let mut message = String::new();
        if !self.signal.is_given() {
            let is_needed = self.takes_over && readiness == Readiness::Alone;
            self.signal.update(self.started.elapsed(), if is_needed { Readiness::Needed } else { readiness });
        }
        if !self.signal.is_given() {
            let _ = writeln!(message, "EXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros());
        } else if !self.is_ready_known.get() {
            message.push_str("READY=1\n");
        }
        if self.status != status {
            let _ = writeln!(message, "STATUS={}", status.replace('\n', " "));
        }
        if self.watchdog.is_some() && core_delay < CORE_DELAY_MAX {
            message.push_str("WATCHDOG=1\n");
        }
        // Otherwise, the next update repeats the message.
        if self.send(&message) {
            status.clone_into(&mut self.status);
            self.is_ready_known.set(self.signal.is_given());
        }
    }

    /// Runs `reload`. Meanwhile, systemd shows the unit as reloading.
    pub(super) fn reload(&self, reload: impl FnOnce()) {
        // Otherwise, the READY at the end would be the first one.
        let is_ready = self.signal.is_given();
        if is_ready {
            // With `Type=notify-reload`, systemd ignores the message unless this time is after its signal.
            let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
            self.send(&format!("RELOADING=1\nMONOTONIC_USEC={}\n", now.as_micros()));
        }
        reload();
        if is_ready {
            self.is_ready_known.set(self.send("READY=1\n"));
        }
    }

    pub(super) fn stopping(&self) {
        self.send("STOPPING=1\nSTATUS=stopping\n");
    }

    /// Returns whether the message was delivered.
    fn send(&self, message: &str) -> bool {
        let Some(socket) = self.socket.as_ref().filter(|_| !message.is_empty()) else { return false };
        send(socket, message).inspect_err(|error| tracing::warn!(%error, "could not notify systemd")).is_ok()
    }
}

fn send(socket: &OsString, message: &str) -> io::Result<()> {
    let address = match socket.to_str().and_then(|path| path.strip_prefix('@')) {
        Some(name) => abstract_socket(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}

/// Describes the state of a member in one line, which `systemctl status` shows.
pub(super) fn describe(status: &Status, summary: &Summary, traffic: &Traffic) -> String {
    let name = |member: &Member| {
        if member.name.is_empty() { member.peer_urls.join(",") } else { member.name.clone() }
    };
    let others = summary.members.values().filter(|member| member.id != status.id);
    // A standby needs no connection to the other standbys.
    let is_standby = |id| summary.members.get(&id).is_some_and(|member| member.learner);
    let is_connected = |id| {
        (is_standby(id) && is_standby(status.id)) || traffic.peers.get(&id).is_some_and(|peer| peer.connected)
    };
    let mut missing: Vec<_> = others.filter(|member| !is_connected(member.id)).map(name).collect();
    missing.sort_unstable();
    let mut text = match summary.members.get(&status.condition.leader) {
        Some(leader) if leader.id == status.id => "this member is the leader".to_owned(),
        Some(leader) => format!("the leader is {}", name(leader)),
        None => "waiting for a leader".to_owned(),
    };
    if !missing.is_empty() {
        let _ = write!(text, "; no connection to {}", missing.join(", "));
    }
    if let Some(reason) = status.probation(summary).filter(|_| status.condition.leader != 0) {
        let _ = write!(text, "; {reason}");
    }
    if !status.alarms.is_empty() {
        let alarms: Vec<_> = status.alarms.iter().map(|alarm| alarm.name()).collect();
        let _ = write!(text, "; alarms: {}", alarms.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Alarm, PeerTraffic};
    use std::sync::Arc;

    const IDLE: Duration = Duration::ZERO;

    /// A service manager that listens at an abstract address.
    struct Manager(UnixDatagram);

    impl Manager {
        fn new(name: &str) -> (Self, Systemd) {
            let name = format!("quorate-test-{}-{name}", std::process::id());
            let socket = UnixDatagram::bind_addr(&abstract_socket(&name).unwrap()).unwrap();
            socket.set_nonblocking(true).unwrap();
            (Self(socket), Systemd::new(Some(format!("@{name}").into()), "120000000"))
        }

        /// The next message, or an empty text if there is none.
        fn received(&self) -> String {
            let mut buffer = [0; 1000];
            let length = self.0.recv(&mut buffer).unwrap_or(0);
            String::from_utf8_lossy(&buffer[..length]).replace('\n', " ").trim().to_owned()
        }
    }

    #[test]
    fn systemd_waits_until_the_signal() {
        let (manager, mut systemd) = Manager::new("ready");
        systemd.update("waiting", Readiness::Needed, IDLE);
        assert_eq!(manager.received(), "EXTEND_TIMEOUT_USEC=30000000 STATUS=waiting WATCHDOG=1");
        systemd.update("the leader is n1", Readiness::Ready, IDLE);
        assert_eq!(manager.received(), "READY=1 STATUS=the leader is n1 WATCHDOG=1");
        systemd.update("the leader is n1", Readiness::Needed, IDLE);
        assert_eq!(manager.received(), "WATCHDOG=1");
    }

    #[test]
    fn a_member_that_replaces_an_etcd_is_never_ready_by_timeout() {
        for takes_over in [false, true] {
            let (manager, mut systemd) = Manager::new(&format!("alone-{takes_over}"));
            systemd.takes_over = takes_over;
            systemd.update("", Readiness::Alone, IDLE);
            assert!(manager.received().starts_with("EXTEND"));
            systemd.started = systemd.started.checked_sub(StartSignal::ALONE_MAX).unwrap();
            systemd.update("", Readiness::Alone, IDLE);
            assert_eq!(manager.received().starts_with("READY=1"), !takes_over);
        }
    }

    #[test]
    fn a_short_watchdog_gets_signs_of_life_in_time() {
        for (usec, millis) in
            [("120000000", 1000), ("1000000", 500), ("200000", 100), ("0", 1000), ("", 1000)]
        {
            assert_eq!(
                Systemd::new(None, usec).interval(Duration::from_secs(1)).as_millis(),
                millis,
                "{usec}"
            );
        }
    }

    #[test]
    fn a_stuck_core_thread_sends_no_signs_of_life() {
        let (manager, mut systemd) = Manager::new("stuck");
        systemd.update("", Readiness::Ready, Duration::from_secs(31));
        assert_eq!(manager.received(), "READY=1");
    }

    #[test]
    fn a_reload_ends_with_ready_only_if_the_member_was_ready() {
        let (manager, mut systemd) = Manager::new("reload");
        systemd.reload(|| {});
        assert_eq!(manager.received(), "");
        systemd.update("", Readiness::Ready, IDLE);
        assert_eq!(manager.received(), "READY=1 WATCHDOG=1");
        systemd.reload(|| assert!(manager.received().starts_with("RELOADING=1 MONOTONIC_USEC=")));
        assert_eq!(manager.received(), "READY=1");
    }

    #[test]
    fn the_status_names_the_leader_and_the_missing_members() {
        let member = |id, name: &str| Member {
            id,
            name: name.to_owned(),
            peer_urls: vec![format!("http://10.0.0.{id}:7001")],
            client_urls: vec![],
            learner: false,
        };
        let members = [member(1, "n1"), member(2, "n2"), member(3, "")];
        let summary = Summary {
            members: Arc::new(members.into_iter().map(|member| (member.id, member)).collect()),
            ..Summary::default()
        };
        let mut traffic = Traffic::default();
        let mut status = Status { id: 1, ..Status::default() };
        assert_eq!(
            describe(&status, &summary, &traffic),
            "waiting for a leader; no connection to http://10.0.0.3:7001, n2"
        );
        for id in [2, 3] {
            traffic.peers.insert(id, PeerTraffic { connected: true, ..PeerTraffic::default() });
        }
        status.condition.leader = 2;
        status.alarms.push(Alarm::NoSpace);
        assert_eq!(describe(&status, &summary, &traffic), "the leader is n2; alarms: NOSPACE");
    }
}
