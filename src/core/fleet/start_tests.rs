//! Scripts for [`step`]. `tests/model` explores all orders and crashes.

use super::start::{
    Action, Answers, Content, Entry, Facts, FirstKey, Found, Identity, Obstacle, Origin, Others, Past,
    Record, Settings, step,
};
use super::{Holder, KeyOwner};

const TOKEN: u64 = 7;
const OWN: Holder = Holder::Own { size: 3 };
const USED: Content =
    Content { has_others: false, has_data: true, has_healing: false, has_run: true, has_id_of_token: false };

fn urls(address: &str) -> Vec<String> {
    vec![address.to_owned()]
}

fn key(fingerprint: u64, address: &str) -> FirstKey {
    let owner = KeyOwner { name: address.to_owned(), peer_urls: urls(address), ..KeyOwner::default() };
    FirstKey { secret: [0; 32], fingerprint, owner: Some(owner) }
}

/// A start with a token at `address`. A member has begun alone at `first`.
struct Script {
    record: Record,
    facts: Facts,
}

impl Script {
    fn empty(record: Record, address: &str) -> Self {
        let spare_key = key(2, address);
        let settings = Settings {
            hash: TOKEN,
            others: Others::AtToken,
            joins_by_itself: true,
            machine: spare_key.owner.clone().unwrap(),
            has_automatic_address: false,
            restores: false,
            is_forced: false,
            is_recovery: false,
        };
        Self { record, facts: Facts { settings, identity: None, spare_key, answers: Answers::default() } }
    }

    fn member(record: Record, address: &str) -> Self {
        let mut script = Self::empty(record, address);
        script.facts.identity = Some(Identity { has_begun_alone: true, peer_urls: urls("first") });
        script
    }

    /// Adds an answer, and returns the first action that saves nothing.
    fn after(&mut self, answer: impl FnOnce(&mut Answers)) -> Action {
        answer(&mut self.facts.answers);
        for _ in 0..3 {
            match step(&self.record, &self.facts) {
                Action::Save(record) => self.record = record,
                action => return action,
            }
        }
        panic!("it keeps saving {:?}", self.record);
    }

    fn serve(&mut self, listed: &str) -> Action {
        assert_eq!(self.after(|it| (it.is_open, it.has_original) = (true, Some(false))), Action::Serve);
        self.after(|it| it.entry = Some(Entry { peer_urls: urls(listed), has_one_voter: true }))
    }
}

fn alone() -> Record {
    Record::Member(Past { settings: Some(0), ..Past::default() })
}

fn accepted(origin: Origin) -> Past {
    Past { origin, settings: Some(TOKEN), ..Past::default() }
}

#[test]
fn a_machine_stores_its_key_before_it_seeks_and_its_origin_before_its_identity() {
    let mut script = Script::empty(Record::New, "first");
    assert_eq!((script.after(|_| ()), &script.record), (Action::Seek, &Record::Seeking(key(2, "first"))));
    assert_eq!(script.after(|it| it.found = Some(Found::Place(Origin::Fleet))), Action::Create);
    assert_eq!(script.record, Record::Creating(key(2, "first"), accepted(Origin::Fleet)));

    let mut script = Script::member(script.record, "first");
    assert_eq!(script.after(|_| ()), Action::Open, "it needs no discovery service");
    assert_eq!(
        (script.serve("first"), script.record),
        (Action::Done, Record::Member(accepted(Origin::Fleet)))
    );
}

#[test]
fn only_a_copy_gets_a_new_key() {
    let moved =
        FirstKey { owner: key(0, "b").owner.map(|it| KeyOwner { peer_urls: urls("a"), ..it }), ..key(1, "") };
    for (stored, found, expected) in [
        (key(1, "b"), None, 1),
        (moved, None, 1),
        (FirstKey { owner: None, ..key(1, "") }, None, 1),
        (key(1, "a"), None, 2),
        (key(1, "b"), Some(Found::KeyInUse(1)), 2),
    ] {
        let mut script = Script::empty(Record::Seeking(stored), "b");
        assert_eq!(script.after(|it| it.found = found), Action::Seek);
        assert_eq!(script.record, Record::Seeking(key(expected, "b")));
    }
}

#[test]
fn an_interrupted_restore_finds_its_claim_or_joins() {
    let restore = |record| {
        let mut script = Script::empty(record, "a");
        script.facts.settings.restores = true;
        script
    };
    let mut first = restore(Record::New);
    assert_eq!(first.after(|_| ()), Action::Seek);
    assert_eq!(first.after(|it| it.found = Some(Found::NoCluster)), Action::Claim);
    for (holder, expected) in
        [(OWN, Action::Create), (Holder::Nobody, Action::Claim), (Holder::Other, Action::Seek)]
    {
        let mut second = restore(first.record.clone());
        assert_eq!(second.after(|_| ()), Action::ReadToken);
        assert_eq!(second.after(|it| it.holder = Some(holder)), expected);
        assert_eq!(second.record.past().size, (holder == OWN).then_some(3));
    }
    assert_eq!(first.after(|it| it.holder = Some(Holder::Other)), Action::Join);
    assert_eq!(first.after(|it| it.found = Some(Found::Place(Origin::Other))), Action::Create);
    assert_eq!(first.record.past(), accepted(Origin::Other));
}

#[test]
fn a_lone_member_runs_only_with_its_own_token() {
    let refuse = Action::Refuse(Obstacle::OtherCluster);
    for (holder, without_data, with_data) in [
        (Holder::Nobody, Action::Discard, Action::Claim),
        (Holder::Other, Action::Discard, refuse),
        (OWN, Action::Open, Action::Open),
    ] {
        for (has_data, expected) in [(false, without_data), (true, with_data)] {
            let mut script = Script::member(alone(), "first");
            assert_eq!(script.after(|_| ()), Action::Inspect);
            assert_eq!(script.after(|it| it.content = Some(Content { has_data, ..USED })), Action::ReadToken);
            assert_eq!(script.after(|it| it.holder = Some(holder)), expected, "{holder:?}");
        }
    }
}

#[test]
fn only_a_new_token_sets_the_size() {
    let founder = Past { origin: Origin::Fleet, settings: Some(0), ..Past::default() };
    for (record, expected) in [
        (alone(), Action::Resize(3)),
        (Record::Claiming(founder.clone()), Action::Resize(3)),
        (Record::Member(founder), Action::Done),
    ] {
        let mut script = Script::member(record, "first");
        assert_eq!(script.after(|it| (it.content, it.holder) = (Some(USED), Some(OWN))), Action::Open);
        assert_eq!(script.serve("first"), expected);
        assert_eq!(script.after(|it| it.has_size = true), Action::Done);
        assert_eq!(script.record, Record::Member(accepted(Origin::Fleet)));
    }
}

#[test]
fn data_without_recorded_settings_needs_a_sign_that_it_has_used_them() {
    let healing = Content { has_healing: true, ..USED };
    for (origin, settings, content, expected) in [
        (Origin::Other, None, USED, Action::ReadToken),
        (Origin::Other, None, healing, Action::Open),
        (Origin::Backup, None, Content { has_run: false, ..healing }, Action::ReadToken),
        (Origin::Other, None, Content { has_id_of_token: true, ..USED }, Action::Open),
        (Origin::Fleet, None, USED, Action::Open),
        (Origin::Fleet, Some(0), healing, Action::ReadToken),
        (Origin::Other, Some(0), Content { has_others: true, ..USED }, Action::Open),
    ] {
        let mut script =
            Script::member(Record::Member(Past { origin, settings, ..Past::default() }), "first");
        assert_eq!(script.after(|it| it.content = Some(content)), expected, "{origin:?} with {content:?}");
    }
}

#[test]
fn a_silent_list_is_asked_again_at_the_next_start() {
    for (has_data, is_taken, expected) in [
        (false, None, Action::Discard),
        (true, None, Action::AskList),
        (true, Some(true), Action::Refuse(Obstacle::OtherCluster)),
        (true, Some(false), Action::Open),
    ] {
        let mut script = Script::member(alone(), "first");
        script.facts.settings.others = Others::Listed;
        let content = Some(Content { has_data, ..USED });
        assert_eq!(script.after(|it| (it.content, it.is_list_taken) = (content, is_taken)), expected);
        if expected == Action::Open {
            assert_eq!((script.serve("first"), script.record), (Action::Done, alone()));
        }
    }
}

#[test]
fn a_restore_heals_only_if_it_has_never_run_without_a_fleet() {
    for (joins_by_itself, origin) in [(true, Origin::Backup), (false, Origin::Other)] {
        let mut script = Script::member(Record::Member(accepted(Origin::Backup)), "first");
        script.facts.settings.joins_by_itself = joins_by_itself;
        script.serve("first");
        assert_eq!(script.record.past().origin, origin);
    }
}

#[test]
fn the_only_voter_corrects_an_interrupted_move_but_not_the_address_of_an_operator() {
    let record = Record::Member(accepted(Origin::Fleet));
    assert_eq!(Script::member(record.clone(), "first").serve("behind NAT"), Action::Done);

    let mut moved = Script::member(record, "second");
    assert_eq!(moved.serve("first"), Action::Move);
    assert_eq!(Script::member(moved.record.clone(), "first").serve("second"), Action::Move);

    assert_eq!(moved.after(|it| it.entry.as_mut().unwrap().peer_urls = urls("second")), Action::Done);
    assert_eq!(Script::member(moved.record, "second").serve("behind NAT"), Action::Done);
}

#[test]
fn a_recovered_copy_never_asks_for_its_original_again() {
    let asks = |address| Action::AskOriginal { earlier: urls(address), at_token: true };
    let mut copy = Script::member(Record::Member(accepted(Origin::Fleet)), "second");
    assert_eq!(copy.after(|it| it.is_open = true), asks("first"));
    assert_eq!(copy.after(|it| it.has_original = Some(true)), Action::Refuse(Obstacle::Original));

    let mut recovered = Script::member(copy.record, "second");
    recovered.facts.settings.is_recovery = true;
    assert_eq!(recovered.after(|it| it.is_open = true), Action::Serve);
    let mut restarted = Script::member(recovered.record, "second");
    assert_eq!(restarted.after(|it| it.is_open = true), asks("second"));
    assert_eq!(restarted.serve("first"), Action::Move);
}

#[test]
fn an_automatic_address_is_recorded_when_the_cluster_answers() {
    for has_automatic_address in [false, true] {
        let mut script = Script::member(Record::Member(accepted(Origin::Other)), "first");
        script.facts.settings.has_automatic_address = has_automatic_address;
        assert_eq!(script.serve("first"), Action::Done);
        assert_eq!(script.record.past().peer_urls, has_automatic_address.then(|| urls("first")));
    }
}
