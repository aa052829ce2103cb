//! Decides whether this member takes part in its cluster. It may have been removed, its state may
//! differ from the others, or its disk may have been restored from an old copy.
//!
//! Anyone can claim that this member was removed, that its data directory was replaced, or that its
//! state differs. A claim alone has no effect. This member then asks all members that it lists, at
//! the addresses in its own state ([`Effect::AskMembers`](super::Effect::AskMembers)), and
//! their answers decide:
//!
//! | answers of the other listed members | this member |
//! | --- | --- |
//! | a majority confirms the problem (for a different state: a majority of all voters) | stops permanently |
//! | one confirms a removal that is committed in this member's own log | stops permanently |
//! | some confirm a problem, and none contradicts | is suspended: it keeps its data, does not vote or serve, and asks again |
//! | one objects, and no member that shares a history with both refutes it (`objections`) | is suspended, or stops if its log is empty |
//! | half of the voters have another history (`split`) | is suspended |
//! | anything else | takes part |
//!
//! For the other members, a suspended member behaves as if it was partitioned: its core neither
//! receives nor sends messages. It continues when another member contradicts the claim. So in a
//! cluster of three or more that have announced their data directories, a single faulty member can
//! at worst suspend another one, and only while no other member answers.
//!
//! If one of two voters is removed, only the other one can confirm that. A learner may know of the
//! commit before that voter has it on its disk.
//!
//! The answers also contain members that were added while this one was away. One of them may be the
//! leader, so this member accepts their messages before its own state lists them
//! ([`Roster`](super::Roster)).
//!
//! A member that has just started asks before it votes, so that a member whose data was deleted
//! does not vote twice in a term. It waits at most one election timeout for the answers.
//!
//! Members also ask periodically without a claim. This also detects a leader whose state differs.
//!
//! Two members that were removed while they were away may confirm each other's membership. They
//! have no leader, so they acknowledge no writes. Such a confirmation stops counting when two other
//! members of one cluster report that its sender was removed, or when the sender is suspended because
//! of such reports or of an objection.
//!
//! `rollback` describes a member whose disk was restored from an old copy.

pub(crate) mod conflicts;
pub(crate) mod history;
pub(crate) mod lost_entries;
pub(crate) mod objections;
pub(crate) mod rollback;
pub(crate) mod split;
pub(crate) mod survey;
pub(crate) mod verdict;
