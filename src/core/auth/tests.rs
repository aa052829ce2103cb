use super::*;

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

fn permissions(read: &[&str], write: &[&str]) -> Permissions {
    Permissions::new(Some(texts(read)), Some(texts(write)))
}

fn hash() -> String {
    "hash".to_owned()
}

/// The users `root`, `ann` with a role, `bob` without one, and `eve` with a role that does not exist.
fn auth() -> Auth {
    let mut auth = Auth::default();
    auth.create_role("app", permissions(&["/a/*", "/exact"], &["/a/*", "/q"])).unwrap();
    auth.create_user(ROOT, Some(hash()), None).unwrap();
    auth.create_user("ann", Some(hash()), Some(texts(&["app"]))).unwrap();
    auth.create_user("bob", Some(hash()), None).unwrap();
    auth.create_user("eve", Some(hash()), Some(texts(&["deleted"]))).unwrap();
    auth
}

#[test]
fn rights_follow_the_patterns_of_all_roles() {
    use Access::{Read, Write};
    let mut auth = auth();
    auth.create_role(GUEST, permissions(&["/public*"], &[])).unwrap();
    for (user, access, path, recursive, allowed) in [
        (Some("ann"), Read, "/a/x", false, true),
        (Some("ann"), Read, "/a/", false, true),
        (Some("ann"), Read, "/a/", true, true),
        (Some("ann"), Read, "/a", false, false),
        (Some("ann"), Read, "/a", true, false),
        (Some("ann"), Read, "/ab", false, false),
        (Some("ann"), Read, "/", true, false),
        (Some("ann"), Read, "/exact", false, true),
        (Some("ann"), Read, "/exact", true, false),
        (Some("ann"), Read, "/exact/below", false, false),
        (Some("ann"), Read, "/q", false, false),
        (Some("ann"), Write, "/q", false, true),
        (Some("ann"), Write, "/exact", false, false),
        (Some("ann"), Read, "/public", false, false),
        (None, Read, "/public", true, true),
        (None, Read, "/public/x", false, true),
        (None, Read, "/publicity", false, true),
        (None, Write, "/public", false, false),
        (Some("bob"), Read, "/a/x", false, false),
        (Some("eve"), Read, "/a/x", false, false),
        (Some("nobody"), Read, "/public", false, false),
        (Some(ROOT), Write, "/", true, true),
    ] {
        assert_eq!(
            auth.allows(user, access, path.as_bytes(), recursive),
            allowed,
            "{user:?} {access:?} {path} {recursive}"
        );
    }
    assert!(auth.is_root(Some(ROOT)) && !auth.is_root(Some("ann")) && !auth.is_root(None));
    auth.update_user("bob", None, &texts(&[ROOT]), &[]).unwrap();
    assert!(auth.is_root(Some("bob")));
    auth.delete_user(ROOT).unwrap();
    assert!(!auth.is_root(Some(ROOT)), "a deleted user has no rights");
}

#[test]
fn an_empty_pattern_covers_nothing() {
    let mut auth = auth();
    auth.update_role("app", Some(&permissions(&[""], &[])), None).unwrap();
    assert!(!auth.allows(Some("ann"), Access::Read, b"/", true));
}

#[test]
fn authentication_needs_root_and_creates_guest_once() {
    let mut empty = Auth::default();
    assert_eq!(empty.enable(Permissions::default()), Err(AuthError::NoRootUser));
    assert_eq!(empty.disable(), Err(AuthError::AlreadyDisabled));
    let mut auth = auth();
    auth.enable(Permissions::default()).unwrap();
    assert_eq!(auth.role(GUEST), Ok(Permissions::default()));
    assert_eq!(auth.enable(Permissions::all()), Err(AuthError::AlreadyEnabled));
    assert_eq!(auth.delete_user(ROOT), Err(AuthError::RootUserNeeded));
    auth.disable().unwrap();
    auth.enable(Permissions::all()).unwrap();
    assert_eq!(auth.role(GUEST), Ok(Permissions::default()), "an existing role is not changed");
}

/// Guides for etcd take the rights of `guest` away. In Quorate it has none, and the same commands
/// succeed.
#[test]
fn the_rights_of_a_new_guest_can_be_revoked() {
    let mut auth = auth();
    auth.enable(Permissions::default()).unwrap();
    for revoked in [permissions(&[], &["/*"]), permissions(&["/*"], &[]), Permissions::all()] {
        assert_eq!(auth.update_role(GUEST, None, Some(&revoked)), Ok(permissions(&[], &[])));
    }
}

#[test]
fn changes_without_effect_are_errors() {
    let mut auth = auth();
    let error = auth.update_user("ann", None, &texts(&["x"]), &texts(&["x"])).unwrap_err();
    assert_eq!(error, AuthError::UserUnchanged);
    let (one, none) = (permissions(&["/n"], &[]), permissions(&[], &["/never"]));
    assert_eq!(auth.update_role("app", None, Some(&none)), Err(AuthError::RoleUnchanged));
    assert_eq!(auth.update_role("app", Some(&one), Some(&one)), Err(AuthError::RoleUnchanged));
    let error = auth.update_role("app", Some(&permissions(&["/a/*"], &[])), None).unwrap_err();
    assert_eq!(error.to_string(), "auth: Granting duplicate read permission /a/*");
}

#[test]
fn a_change_has_the_next_revision_and_a_limited_size() {
    let auth = auth();
    let (next, ()) = auth.changed(|auth| auth.delete_user("ann")).unwrap();
    assert_eq!((next.revision, next.users.len()), (1, 3));
    let add = |auth: &Auth, name: &str, bytes| {
        let large = permissions(&[&"x".repeat(bytes)], &[]);
        auth.changed(|auth| auth.create_role(name, large)).map(|(next, ())| next)
    };
    assert_eq!(add(&auth, "large", LOGGED_BYTES_MAX), Err(AuthError::EntryTooLarge));

    let mut full = auth;
    for number in 0..16 {
        full = add(&full, &number.to_string(), LOGGED_BYTES_MAX - 1000).unwrap();
    }
    assert_eq!(add(&full, "last", 16_000), Err(AuthError::TooLarge));

    // An import is not limited.
    full.create_role("imported", permissions(&[&"x".repeat(2 * LOGGED_BYTES_MAX), "/a"], &[])).unwrap();
    let revoke = permissions(&["/a"], &[]);
    assert!(full.changed(|auth| auth.update_role("imported", None, Some(&revoke))).is_ok());
    assert!(full.changed(|auth| auth.update_user("ann", Some("same".into()), &[], &[])).is_ok());
}

#[test]
fn hashes_are_not_printed() {
    assert!(!format!("{:?}", auth()).contains("hash"));
}

#[test]
fn a_range_is_stored_as_a_pattern_if_there_is_one() {
    for (key, range_end, pattern) in [
        ("/a", "", Some("/a")),
        ("/a/", "/a0", Some("/a/*")),
        ("\0", "\0", Some("*")),
        ("/a*", "/a+", Some("/a**")),
        ("/a*", "", None),
        ("/a", "/c", None),
        ("/a", "\0", None),
    ] {
        let grant =
            Grant { keys: KeyRange::new(key.as_bytes(), range_end.as_bytes()), read: true, write: false };
        let mut role = Role::default();
        role.grant(Grant { write: true, ..grant.clone() });
        role.grant(grant.clone());
        assert_eq!(role.permissions.read, pattern.map(|pattern| vec![Pattern::from(pattern)]), "{key:?}");
        assert_eq!(role.grants(), std::slice::from_ref(&grant), "the second grant replaces the first");
        assert_eq!(grant.keys.range_end(), range_end.as_bytes());
        assert!(role.revoke(&grant.keys) && !role.revoke(&grant.keys) && role.grants().is_empty());
    }
}

#[test]
fn the_v2_api_shows_and_revokes_a_right_of_v3_but_does_not_widen_it() {
    let mut auth = auth();
    let mut role = auth.roles.get("app").unwrap().clone();
    role.grant(Grant { keys: KeyRange::new(b"/one", b""), read: true, write: true });
    role.grant(Grant { keys: KeyRange::prefix(b"/b/"), read: false, write: true });
    auth.roles.insert("app".to_owned(), role);
    let shown = permissions(&["/a/*", "/exact", "/one"], &["/a/*", "/b/*", "/one", "/q"]);
    assert_eq!(auth.role("app"), Ok(shown));
    let (read_b, read_one) = (permissions(&["/b/*"], &[]), permissions(&["/one"], &[]));
    let shown = auth.update_role("app", Some(&read_b), Some(&read_one)).unwrap();
    assert_eq!(shown, permissions(&["/a/*", "/b/*", "/exact"], &["/a/*", "/b/*", "/one", "/q"]));
    assert_eq!(auth.role("app"), Ok(shown));
    for (path, is_pattern) in [("/one", false), ("/b/k", false), ("/q", true)] {
        assert!(auth.allows(Some("ann"), Access::Write, path.as_bytes(), false), "{path}");
        assert_eq!(auth.has_pattern(Some("ann"), Access::Write, path.as_bytes()), is_pattern, "{path}");
    }
    auth.update_role("app", None, Some(&permissions(&[], &["/one", "/b/*"]))).unwrap();
    assert_eq!(auth.roles.get("app").unwrap().ranges, []);
}

#[test]
fn a_range_is_allowed_if_each_of_its_keys_is() {
    const BOUNDS: [&[u8]; 6] = [b"\0", b"a", b"a\0", b"a\xff", b"b", b"\xff"];
    let keys: Vec<Vec<u8>> =
        BOUNDS.iter().flat_map(|key| [key.to_vec(), [key, &b"\0"[..]].concat()]).collect();
    let ends = BOUNDS.into_iter().chain([&b""[..]]);
    let ranges: Vec<KeyRange> = ends
        .flat_map(|end| BOUNDS.map(|key| KeyRange::new(key, end)))
        .filter(|keys| !keys.is_empty())
        .collect();
    for granted in ranges.iter().flat_map(|one| ranges.iter().map(move |other| [one, other])) {
        let (mut auth, mut guest) = (Auth::default(), Role::default());
        for keys in granted {
            guest.grant(Grant { keys: keys.clone(), read: true, write: false });
        }
        auth.roles.insert(GUEST.to_owned(), guest);
        for wanted in &ranges {
            let expected = keys
                .iter()
                .filter(|key| wanted.contains(key))
                .all(|key| granted.iter().any(|keys| keys.contains(key)));
            let allows = |access| auth.allows_range(None, access, &wanted.start, wanted.range_end());
            assert_eq!(
                (allows(Access::Read), allows(Access::Write)),
                (expected, false),
                "{granted:?} {wanted:?}"
            );
        }
    }
}

#[test]
fn enabling_does_not_change_the_revision_that_clients_see() {
    let (before, ()) = auth().changed(|auth| auth.delete_user("bob")).unwrap();
    let (after, ()) = before.changed(|auth| auth.enable(Permissions::all())).unwrap();
    assert_eq!([&Auth::default(), &before, &after].map(Auth::etcd_revision), [1, 2, 2]);
    assert_eq!(after.role(GUEST), Ok(permissions(&["/*"], &["/*"])));
}

#[test]
fn only_a_user_with_a_password_can_get_another() {
    let mut auth = auth();
    auth.create_user("certified", Some(String::new()), None).unwrap();
    assert_eq!(auth.check_has_password("ann"), Ok(()));
    assert_eq!(auth.check_has_password("certified"), Err(AuthError::NoPasswordUser("certified".into())));
    assert_eq!(auth.check_has_password("nobody"), Err(AuthError::NoUser("nobody".into())));
    auth.update_user("ann", Some("new".into()), &[], &[]).unwrap();
    assert_eq!(["ann", "bob", "nobody"].map(|name| auth.password(name)), [Some("new"), Some("hash"), None]);
    assert_eq!([32_768, 32_769].map(|bytes| check_password(&"x".repeat(bytes)).is_ok()), [true, false]);
}

#[test]
fn users_are_shown_with_their_roles() {
    let mut auth = auth();
    let shown = auth.update_user(ROOT, None, &texts(&["app"]), &[]).unwrap();
    assert_eq!((&shown.roles, &shown), (&Some(texts(&["app", ROOT])), &auth.user(ROOT).unwrap()));
    assert_eq!(auth.create_user("new", Some(hash()), None), Ok(User { password: hash(), roles: None }));
    assert!(format!("{shown:?}").contains("app"));
    let created = Auth::default().create_user(ROOT, Some(hash()), Some(texts(&["app"])));
    assert_eq!(created, Ok(shown));

    // An empty list that was never changed stays `null`.
    auth.revoke_from_all("app");
    let roles = ["ann", "bob", "eve"].map(|name| auth.user(name).unwrap().roles);
    assert_eq!(roles, [Some(vec![]), None, Some(texts(&["deleted"]))]);
    assert_eq!(Vec::from_iter(auth.users.keys()), ["ann", "bob", "eve", "new", ROOT]);
    assert_eq!([auth.roles.is_empty(), Auth::default().roles.is_empty()], [false, true]);

    auth.enable(Permissions::default()).unwrap();
    assert_eq!(auth.delete_user("ann"), Ok(()));
    auth.update_role(GUEST, Some(&Permissions::all()), None).unwrap();
    assert_eq!(auth.update_role(GUEST, None, Some(&permissions(&[], &[]))), Err(AuthError::RoleUnchanged));
}

#[test]
fn the_v2_api_shows_patterns_in_their_stored_order_and_other_ranges_apart() {
    let mut role = Role { permissions: permissions(&["/z", "/y"], &[]), ranges: Vec::new() };
    let between = Grant { keys: KeyRange::new(b"/a", b"/c"), read: true, write: true };
    role.grant(between.clone());
    role.grant(Grant { keys: KeyRange::new(b"/one", b""), read: false, write: true });
    assert_eq!(role.as_patterns(), permissions(&["/z", "/y"], &["/one"]));
    assert_eq!(Vec::from_iter(role.other_ranges()), [&between]);

    let mut role = Role::default();
    for prefix in ["/b", "/d", "/a", "/c"] {
        role.grant(Grant { keys: KeyRange::prefix(prefix.as_bytes()), read: true, write: true });
    }
    let sorted = ["/a*", "/b*", "/c*", "/d*"];
    assert_eq!(role, Role { permissions: permissions(&sorted, &sorted), ranges: Vec::new() });
}

/// A user can have thousands of permissions, and each request looks at those that are near.
#[test]
fn distant_permissions_are_skipped() {
    let mut auth = auth();
    auth.roles.update("app", |role| {
        role.permissions = permissions(&["/a/*", "/b/a", "/b/c*", "/b/x", "/c*"], &[]);
        for (key, end) in [("/0", "/2"), ("/b/e", "/b/g")] {
            role.grant(Grant {
                keys: KeyRange::new(key.as_bytes(), end.as_bytes()),
                read: true,
                write: false,
            });
        }
    });
    let wanted = KeyRange::new(b"/b/b", b"/b/h");
    assert_eq!(wanted.common_prefix(), b"/b/");
    let near = [KeyRange::prefix(b"/b/c"), KeyRange::new(b"/b/e", b"/b/g")];
    assert_eq!(auth.ranges_near(Some("ann"), Access::Read, &wanted), near);
    assert_eq!([Some("ann"), Some(ROOT)].map(|user| auth.ranges_max(user, Access::Read)), [7, 0]);
}

#[test]
fn the_empty_key_stands_for_the_lowest_one() {
    let mut auth = auth();
    auth.roles
        .update("app", |role| role.grant(Grant { keys: KeyRange::new(b"", b"a"), read: true, write: false }));
    assert!(auth.allows_range(Some("ann"), Access::Read, b"", b""));
    assert!(auth.has_pattern(Some(ROOT), Access::Write, b"/any"));
    assert_eq!([b"a", b"b"].map(|end| KeyRange::new(b"a", end).is_empty()), [true, false]);
}

/// The limits keep a change within one entry of the log, so no size may be too low.
#[test]
fn sizes_count_each_text_with_its_framing() {
    let user = User { password: "x".repeat(100), roles: Some(texts(&["one", "other"])) };
    assert_eq!(user.bytes(), 100 + (3 + 4) + (5 + 4) + 8);
    let ranges = vec![Grant { keys: KeyRange::new(b"/from", b"/to"), read: true, write: true }];
    let role = Role { permissions: permissions(&["/a/*"], &["/bc/*"]), ranges };
    assert_eq!(role.bytes(), (5 + 3 + 12) + (4 + 4) + (5 + 4) + 8);

    let (users, roles) = (Table::from_iter([("ann".into(), user)]), Table::from_iter([("app".into(), role)]));
    assert_eq!(Auth { users: users.clone(), roles, ..Auth::default() }.bytes(), 3 + 124 + 3 + 45);
    assert_eq!([126, 127].map(|limit| Table::default().has_entry_outgrown(&users, limit)), [true, false]);
    assert!(!users.has_entry_outgrown(&Table::default(), 0));
}

fn token(number: usize) -> TokenHash {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&(number as u64).to_be_bytes());
    hash
}

#[test]
fn tokens_end_after_their_deadline_or_with_their_user() {
    let valid = |tokens: &Tokens| -> Vec<String> {
        tokens
            .by_user()
            .flat_map(|(user, own)| own.map(move |(deadline, _)| format!("{user} {deadline}")))
            .collect()
    };
    let mut tokens = Tokens::default();
    for (number, (user, deadline)) in
        [("ann", 9), ("ann", 10), ("bob", 20), ("bob", 21), ("eve", 30), ("eve", 31)].into_iter().enumerate()
    {
        tokens.insert(user, token(number), deadline);
    }
    let found = [9, 10, 11].map(|now| tokens.get(&token(1), now).map(|(user, deadline)| (&**user, deadline)));
    assert_eq!(found, [Some(("ann", 10)), Some(("ann", 10)), None]);
    tokens.expire(10);
    tokens.renew(token(0), 50);
    tokens.renew(token(2), 25);
    tokens.renew(token(3), 15);
    assert_eq!(valid(&tokens), ["ann 10", "bob 21", "bob 25", "eve 30", "eve 31"]);
    tokens.remove_user("bob");
    assert_eq!(valid(&tokens), ["ann 10", "eve 30", "eve 31"]);
    tokens.retain(|user| user == "ann");
    assert_eq!(valid(&tokens), ["ann 10"]);
}

#[test]
fn beyond_the_limit_of_all_tokens_the_user_with_the_most_loses_one() {
    let mut tokens = Tokens::default();
    // The last user has 20 tokens more than each of the others.
    for number in 0..100_000 {
        tokens.insert(&(number / 4_999).min(19).to_string(), token(number), number as u64);
    }
    let oldest = [0, 19 * 4_999, 19 * 4_999 + 1];
    assert!(oldest.iter().all(|number| tokens.get(&token(*number), 0).is_some()));
    tokens.insert("new", token(100_000), 0);
    assert_eq!(oldest.map(|number| tokens.get(&token(number), 0).is_some()), [true, false, true]);
}
