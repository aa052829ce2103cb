//! Processes raft's `Ready`: writes entries, sends messages, and applies committed entries.

use crate::proto::command::request::Body;
use crate::replica::core::Replica;
use crate::replica::effects::{LogWrite, Reply};
use crate::replica::failure::Failure;
use crate::replica::fatal::FatalError;
use crate::replica::state::conf_change::changes_members;
use crate::replica::state::{EntryOutcome, State};
use std::time::Duration;

impl Replica {
    pub(crate) fn process_ready(&mut self, now: Duration) -> Result<(), FatalError> {
        let mut ready = self.raw.ready();
        let install = (!ready.snapshot().is_empty())
            .then(|| self.install_snapshot(ready.snapshot().get_metadata().index, now));
        let install = install.transpose()?;
        let entries = ready.take_entries();
        self.raw.mut_store().append(entries.clone());
        let must_sync = std::mem::take(&mut self.writes.commit_due) || ready.must_sync();
        // A new commit index alone is written only when the member is idle or stops, see `tick_disk`.
        // But every write of entries contains the current commit index. The reason is membership
        // changes: a leader proposes a change only after the previous one was committed. A member
        // that forgot this commit would campaign with a membership that is two changes old, and a
        // majority of that need not overlap with a majority of the current one. The commit index is
        // also written before a change is applied, see `may_apply`.
        let sync = must_sync || ready.committed_entries().iter().any(changes_members);
        let hard_state = (install.is_some() || sync).then(|| self.raw.raft.hard_state());
        if let Some(hard_state) = ready.hs() {
            self.raw.mut_store().set_hard_state(hard_state.clone());
        }
        for read in ready.take_read_states() {
            self.reads.confirm(&read.request_ctx, read.index);
        }
        let messages = ready.take_messages();
        self.send(messages);
        let send_when_persisted = self.send_without_fsync(ready.take_persisted_messages());
        let number = ready.number();
        let committed = ready.take_committed_entries();
        self.raw.advance_append_async(ready);
        self.log_write(now, LogWrite { number, install, entries, hard_state, sync }, send_when_persisted);
        self.unapplied.extend(committed);
        self.apply_committed(now)
    }

    /// Replaces the state with the received snapshot at `index`. Returns a copy for the disk.
    pub(crate) fn install_snapshot(&mut self, index: u64, now: Duration) -> Result<Box<State>, FatalError> {
        let Some(state) = self.incoming.take().filter(|state| state.applied.index == index) else {
            return Err(FatalError::MissingSnapshot { index });
        };
        self.state = *state.clone();
        self.keys_dropped_for = None;
        self.unapplied.clear();
        self.removal_pending = false;
        self.history.push(state.applied);
        self.clock.observe(state.applied.term, state.time, now);
        self.raw.mut_store().reset(state.applied, state.membership.clone());
        // The watchers continue from the history of the snapshot.
        self.effects.watchers_cleared = true;
        self.answer_from_snapshot();
        self.effects.publish = true;
        Ok(state)
    }

    /// Answers the requests whose entries are only in the snapshot, which does not contain their
    /// results. For writes, the client has to find out itself.
    fn answer_from_snapshot(&mut self) {
        let (session, sessions) = (self.pending.session(), &self.state.sessions);
        for (token, body) in self.pending.take_applied(|number| sessions.has_applied(session, number)) {
            self.effects.replies.push(match body {
                Body::Announce(_) | Body::EnableVersion(_) | Body::Migration(_) => Reply::Announced { token },
                Body::Write(_)
                | Body::WriteV3(_)
                | Body::Change(_)
                | Body::Refusal(_)
                | Body::Auth(_)
                | Body::Limit(_)
                | Body::Tokens(_) => Reply::Failed { token, reason: Failure::Timeout },
            });
        }
    }

    /// Applies committed entries, up to a membership change that must wait for the disk.
    pub(crate) fn apply_committed(&mut self, now: Duration) -> Result<(), FatalError> {
        let before = self.state.applied;
        while !self.removal_pending
            && self.has_keys()
            && let Some(entry) = self.unapplied.pop_front()
        {
            if changes_members(&entry) {
                self.removal_pending = self.removes_this_member(&entry)?;
                if self.removal_pending || !self.writes.may_apply(entry.index, self.pace.health(now)) {
                    self.unapplied.push_front(entry);
                    break;
                }
                self.change_membership(&entry)?;
            } else {
                let outcome = self.state.apply(&entry)?;
                if !entry.data.is_empty() {
                    self.clock.observe(entry.term, self.state.time, now);
                }
                self.answer(outcome);
            }
            self.queue.window.on_completed(entry.data.len());
            self.note_digest();
        }
        let applied = self.state.applied;
        if applied != before {
            self.effects.publish = true;
            self.queue.on_applied(applied.index);
            self.raw.mut_store().set_applied(applied);
            self.raw.advance_apply_to(applied.index);
        }
        Ok(())
    }

    /// Answers the requests in an entry that was applied.
    pub(crate) fn answer(&mut self, outcome: EntryOutcome) {
        self.effects.events.extend(outcome.changes.events);
        self.effects.revisions.extend(outcome.changes.revisions);
        self.effects.watchers_cleared |= outcome.changes.cleared;
        let session = self.pending.session();
        for applied in outcome.writes.into_iter().filter(|applied| applied.session == session) {
            if let Some(token) = self.pending.remove(applied.number) {
                self.effects.replies.push(Reply::Write { token, result: applied.result });
            }
        }
        for (_, number, result) in outcome.writes_v3.into_iter().filter(|(from, ..)| *from == session) {
            if let Some(token) = self.pending.remove(number) {
                self.effects.replies.push(Reply::WriteV3 { token, result });
            }
        }
        for (_, number) in outcome.announced.into_iter().filter(|(from, _)| *from == session) {
            if let Some(token) = self.pending.remove(number) {
                self.effects.replies.push(Reply::Announced { token });
            }
        }
        for (_, number, applied) in outcome.auth_changes.into_iter().filter(|(from, ..)| *from == session) {
            if let Some(token) = self.pending.remove(number) {
                self.effects.replies.push(Reply::AuthChanged { token, applied });
            }
        }
        for changed in outcome.changed {
            self.reply_to_change(changed);
        }
        self.confirm_removals(outcome.leader_applied);
    }
}
