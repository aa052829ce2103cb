//! Users and roles in the replicated state.

use super::net::{LIMITS, Net};
use super::*;
use crate::auth::{Auth, Permissions, ROOT};
use crate::store::{Command, ErrorCode, Key, StoreError};

fn enabled(auth: &Auth) -> Auth {
    let enable = |auth: &mut Auth| {
        auth.create_user(ROOT, Some("hash".into()), None)?;
        auth.enable(Permissions::default())
    };
    auth.changed(enable).unwrap().0
}

fn change(net: &mut Net, at: u64, auth: Auth) -> bool {
    net.replies.clear();
    net.step(at, Input::ChangeAuth { token: Token(5), auth: Box::new(auth) });
    net.run(10);
    match net.replies[..] {
        [(from, Reply::AuthChanged { token: Token(5), applied })] if from == at => applied,
        _ => panic!("{:?}", net.replies),
    }
}

fn client_write(net: &mut Net, at: u64, auth_revision: u64) -> Result<(), StoreError> {
    let (key, value) = (Key::parse(b"/k"), "v".into());
    let command = Command::Set { key, value, dir: false, ttl: None, refresh: false };
    net.replies.clear();
    net.step(at, Input::ClientWrite { token: Token(6), command, auth_revision, user: "".into() });
    net.run(10);
    match &net.replies[..] {
        [(_, Reply::Write { result, .. })] => result.clone().map(drop),
        replies => panic!("{replies:?}"),
    }
}

#[test]
fn a_write_is_applied_only_with_current_rights() {
    let mut net = Net::founded(1..=3);
    let follower = (1..=3).find(|id| *id != net.leader()).unwrap();
    let code = |result: Result<(), StoreError>| result.map_err(|error| error.code);
    assert_eq!(code(client_write(&mut net, follower, 0)), Ok(()));
    let auth = enabled(&Auth::default());
    assert!(change(&mut net, follower, auth.clone()));
    assert_eq!(code(client_write(&mut net, follower, 0)), Err(ErrorCode::Unauthorized));
    assert_eq!(code(client_write(&mut net, follower, 1)), Ok(()));
    assert!(net.write(follower, "embedded"));
    let (next, _) = auth.changed(|auth| auth.create_user("ann", Some("hash".into()), None)).unwrap();
    assert!(change(&mut net, follower, next.clone()));
    assert_eq!(code(client_write(&mut net, follower, 1)), Err(ErrorCode::Unauthorized));
    let (off, ()) = next.changed(Auth::disable).unwrap();
    assert!(change(&mut net, follower, off));
    assert_eq!(code(client_write(&mut net, follower, 1)), Ok(()), "nobody needs rights");
}

#[test]
fn all_members_have_the_same_users() {
    let mut net = Net::founded(1..=3);
    let auth = enabled(&Auth::default());
    let before = net.members[&1].state().store.digest();
    assert!(change(&mut net, 1, auth.clone()));
    assert!(!change(&mut net, 2, auth.clone()), "somebody else made the change with this revision");
    for member in net.members.values() {
        assert_eq!(*member.state().auth, auth);
        assert_eq!(member.state().store.digest(), net.members[&1].state().store.digest());
        assert_ne!(member.state().store.digest(), before, "members notice a difference");
        let records: Vec<_> = member.state().clone().into_records().collect();
        assert_eq!(*State::from_records(&records, LIMITS).unwrap().auth, auth);
    }
}
