//! Changes users and roles at random through both APIs, and compares each decision with a model that looks at one key
//! at a time.

use super::*;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 40;
const STEPS: usize = 40;

const USERS: [&str; 3] = ["ann", "bob", ROOT];
const ROLES: [&str; 4] = ["one", "two", GUEST, ROOT];
const PATHS: [&str; 8] = ["/", "/d", "/d/", "/d/a", "/d/a/", "/d0", "/da", "/e"];

/// Where the ranges of the v3 API begin and end, beside the paths.
const BOUNDS: [&[u8]; 6] = [b"\0", b"/d\0", b"/d/b", b"/d\xff", b"0", b"\xff"];

/// Keys as a client names them.
#[derive(Clone, Debug)]
enum Keys {
    One(Vec<u8>),
    Prefix(Vec<u8>),
    From(Vec<u8>),
    Between(Vec<u8>, Vec<u8>),
}

/// One bit for each key of the universe.
type KeySet = u128;

struct Model {
    random: ChaCha8Rng,
    /// Has a key on each side of each bound. So two ranges that differ also differ here.
    universe: Vec<Vec<u8>>,
    users: BTreeMap<&'static str, BTreeSet<&'static str>>,
    /// The permissions of each role: their keys, and whether they allow writing or else reading.
    roles: BTreeMap<&'static str, BTreeSet<(KeySet, bool)>>,
}

fn bounds() -> impl Iterator<Item = &'static [u8]> {
    PATHS.map(str::as_bytes).into_iter().chain(BOUNDS)
}

impl Keys {
    fn range(&self) -> KeyRange {
        match self {
            Self::One(key) => KeyRange::new(key, b""),
            Self::Prefix(prefix) => KeyRange::prefix(prefix),
            Self::From(key) => KeyRange::new(key, b"\0"),
            Self::Between(key, end) => KeyRange::new(key, end),
        }
    }
}

impl Model {
    fn new(seed: u64) -> Self {
        let near =
            bounds().flat_map(|key| [&b""[..], b"\0", b"\0\0", b"\xff\xff"].map(|end| [key, end].concat()));
        let after_prefixes = [&b"\x01"[..], b"/d\x01", b"/d/a0", b"/d/c", b"/d1", b"/db", b"/f", b"1"];
        let universe: BTreeSet<Vec<u8>> = near.chain(after_prefixes.map(<[u8]>::to_vec)).collect();
        let (random, universe) = (ChaCha8Rng::seed_from_u64(seed), universe.into_iter().collect());
        Self { random, universe, users: BTreeMap::new(), roles: BTreeMap::new() }
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *items.choose(&mut self.random).unwrap()
    }

    fn keys(&mut self) -> Keys {
        let bounds: Vec<_> = bounds().collect();
        let (one, other) = (self.pick(&bounds).to_vec(), self.pick(&bounds).to_vec());
        match self.random.random_range(0..10) {
            0 => Keys::From(one),
            1..4 => Keys::Prefix(one),
            4..8 if one != other => Keys::Between(one.clone().min(other.clone()), one.max(other)),
            _ => Keys::One(one),
        }
    }

    fn set_where(&self, contains: impl Fn(&[u8]) -> bool) -> KeySet {
        self.universe.iter().fold(0, |set, key| set << 1 | KeySet::from(contains(key)))
    }

    fn set_of(&self, keys: &Keys) -> KeySet {
        self.set_where(|key| match keys {
            Keys::One(one) => key == one,
            Keys::Prefix(prefix) => key.starts_with(prefix),
            Keys::From(first) => key >= &first[..],
            Keys::Between(first, end) => key >= &first[..] && key < &end[..],
        })
    }

    /// Makes the same random change in both.
    fn change(&mut self, auth: &mut Auth) {
        let (user, role, step) = (self.pick(&USERS), self.pick(&ROLES), self.random.random_range(0..24));
        let (has_user, has_role) = (self.users.contains_key(user), self.roles.contains_key(role));
        match step {
            0 => {
                assert_eq!(auth.delete_user(user).is_ok(), has_user);
                self.users.remove(user);
            }
            1 => {
                assert_eq!(auth.delete_role(role).is_ok(), has_role);
                self.roles.remove(role);
            }
            2 => {
                auth.revoke_from_all(role);
                self.users.values_mut().for_each(|roles| _ = roles.remove(role));
            }
            _ if !has_user => {
                auth.create_user(user, Some("hash".into()), None).unwrap();
                self.users.insert(user, BTreeSet::new());
            }
            3..10 if user != ROOT && (role != ROOT || step == 3) => {
                let (roles, named) = (self.users.get_mut(user).unwrap(), [role.to_owned()]);
                if roles.insert(role) {
                    auth.update_user(user, None, &named, &[]).unwrap();
                } else if step == 3 {
                    roles.remove(role);
                    auth.update_user(user, None, &[], &named).unwrap();
                }
            }
            _ if !has_role => {
                assert_eq!(auth.create_role(role, Permissions::default()).is_ok(), role != ROOT);
                self.roles.extend((role != ROOT).then_some((role, BTreeSet::new())));
            }
            10..16 => self.change_in_v2(auth, role),
            _ => self.change_in_v3(auth, role),
        }
    }

    fn change_in_v2(&mut self, auth: &mut Auth, role: &str) {
        let (path, writes) = (self.pick(&PATHS), self.random.random());
        let (pattern, keys) = if self.random.random() {
            (format!("{path}*"), Keys::Prefix(path.into()))
        } else {
            (path.to_owned(), Keys::One(path.into()))
        };
        let (pattern, permission) = (Some(vec![pattern]), (self.set_of(&keys), writes));
        let named = if writes { Permissions::new(None, pattern) } else { Permissions::new(pattern, None) };
        let permissions = self.roles.get_mut(role).unwrap();
        if permissions.insert(permission) {
            auth.update_role(role, Some(&named), None).unwrap();
        } else {
            permissions.remove(&permission);
            auth.update_role(role, None, Some(&named)).unwrap();
        }
    }

    fn change_in_v3(&mut self, auth: &mut Auth, role: &str) {
        let keys = self.keys();
        let (read, write) = self.pick(&[(true, false), (false, true), (true, true), (false, false)]);
        let (set, keys) = (self.set_of(&keys), keys.range());
        let permissions = self.roles.get_mut(role).unwrap();
        let had_it = permissions.extract_if(.., |(own, _)| *own == set).count() > 0;
        permissions
            .extend([(read, false), (write, true)].into_iter().filter(|it| it.0).map(|it| (set, it.1)));
        auth.roles.update(role, |role| {
            if read || write {
                role.grant(Grant { keys, read, write });
            } else {
                assert_eq!(role.revoke(&keys), had_it);
            }
        });
    }

    /// The keys of each permission of a user. `None` if the user may do everything.
    fn permissions(&self, user: Option<&str>, access: Access) -> Option<Vec<KeySet>> {
        let roles = match user {
            None => BTreeSet::from([GUEST]),
            Some(ROOT) if self.users.contains_key(ROOT) => return None,
            Some(user) => self.users.get(user).cloned().unwrap_or_default(),
        };
        let all = roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let sets = all.filter(|(_, writes)| *writes == (access == Access::Write)).map(|(set, _)| *set);
        (!roles.contains(ROOT)).then(|| sets.collect())
    }

    /// Compares the decisions about one user. Returns those about its requests.
    fn check(&mut self, auth: &Auth, user: Option<&str>, access: Access) -> [bool; 3] {
        let permissions = self.permissions(user, access);
        let sets = permissions.clone().unwrap_or(vec![KeySet::MAX]);
        let permitted = sets.iter().fold(0, |all, set| all | set);
        let (path, keys) = (self.pick(&PATHS).as_bytes(), self.keys());
        let (one, below) = (self.set_of(&Keys::One(path.into())), self.set_of(&Keys::Prefix(path.into())));
        let (wanted, range) = (self.set_of(&keys), keys.range());
        let what = std::fmt::from_fn(|out| {
            write!(out, "{user:?} {access:?} {} {keys:?} in {auth:?}", path.escape_ascii())
        });

        let decisions = [
            auth.allows(user, access, path, false),
            auth.allows(user, access, path, true),
            auth.allows_range(user, access, &range.start, range.range_end()),
        ];
        // As in etcd, a recursive request of the v2 API needs one permission for all its keys.
        let is_covered = sets.iter().any(|set| below & !set == 0);
        assert_eq!(decisions, [one & !permitted == 0, is_covered, wanted & !permitted == 0], "{what}");
        assert!(decisions[0] || !auth.has_pattern(user, access, path), "{what}");

        // Watches and listings show the keys of these ranges.
        assert_eq!(auth.is_root(user), permissions.is_none(), "{what}");
        let ranges = auth.ranges(user, access);
        let shown =
            |ranges: &[KeyRange]| self.set_where(|key| ranges.iter().any(|range| range.contains(key)));
        assert_eq!(ranges.as_deref().map(shown), permissions.map(|_| permitted), "{what}");
        if let Some(ranges) = ranges {
            assert!(ranges.len() <= auth.ranges_max(user, access), "{what}");
            assert_eq!(shown(&auth.ranges_near(user, access, &range)) & wanted, permitted & wanted, "{what}");
        }
        decisions
    }
}

#[test]
fn a_request_is_allowed_only_if_each_key_that_it_touches_is() {
    let mut seen = BTreeSet::new();
    for seed in 0..SEEDS {
        let (mut model, mut auth) = (Model::new(seed), Auth::default());
        for _ in 0..STEPS {
            (0..3).for_each(|_| model.change(&mut auth));
            let user = model.pick(&[None, Some("ann"), Some("bob"), Some("ann"), Some(ROOT)]);
            seen.extend([Access::Read, Access::Write].map(|access| model.check(&auth, user, access)));
        }
    }
    assert_eq!(seen.len(), 6, "each possible combination of decisions must occur: {seen:?}");
}
