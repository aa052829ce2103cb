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
