//! Users log in, renew their tokens, and get new passwords, at random. A model knows which tokens are valid.

use super::net::{LIMITS, bootstrapped, founding_state};
use super::*;
use crate::auth::{Auth, AuthError, Permissions, ROOT, TokenChange};
use crate::replica::state::auth::{encode, encode_token_change};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const USERS: [&str; 3] = ["ann", "bob", ROOT];

/// Few passwords, so that old ones return.
const PASSWORDS: [&str; 3] = ["one", "two", "three"];

/// The user and the deadline of each valid token.
type Model = BTreeMap<u8, (&'static str, u64)>;

fn random_change(auth: &mut Auth, random: &mut ChaCha8Rng) -> Result<(), AuthError> {
    let (user, password) =
        (*USERS.choose(random).unwrap(), Some((*PASSWORDS.choose(random).unwrap()).to_owned()));
    match random.random_range(0..12) {
        _ if !auth.users.contains_key(user) => auth.create_user(user, password, None).map(drop),
        _ if !auth.enabled => auth.enable(Permissions::default()),
        0 => auth.disable(),
        1 => auth.delete_user(user),
        2..6 => auth.update_user(user, password, &[], &[]).map(drop),
        6..8 => auth.update_user(user, None, &[random.random::<u8>().to_string()], &[]).map(drop),
        _ => auth.create_role(&random.random::<u8>().to_string(), Permissions::all()),
    }
}

/// Makes up to two changes in one entry of either format. Returns the most tokens that one user has lost.
fn change_users(state: &mut State, model: &mut Model, random: &mut ChaCha8Rng) -> usize {
    let (before, count) = (state.auth.clone(), random.random_range(1..=2));
    let Ok((next, ())) = before.changed(|auth| (0..count).try_for_each(|_| random_change(auth, random)))
    else {
        return 0;
    };
    assert!(match state.auth_request(&next) {
        Body::AuthChange(change) if random.random_bool(0.7) => state.change_auth(change),
        _ => state.replace_auth(encode(&next)),
    });
    let has_ended = |user: &str| !next.enabled || next.password(user) != before.password(user);
    let lost: Vec<_> = model.extract_if(.., |_, (user, _)| has_ended(user)).collect();
    USERS.map(|user| lost.iter().filter(|(_, token)| token.0 == user).count()).into_iter().max().unwrap()
}

#[test]
fn no_token_outlasts_its_password() {
    let (mut most_lost, mut late_logins) = (0, 0);
    for seed in 0..60 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (mut state, mut model) = (bootstrapped(founding_state(1..=1)), Model::new());
        // Logins whose password was right, and that are not applied yet.
        let mut logins: Vec<(u8, &str, u64)> = Vec::new();
        for number in 0..150 {
            state.time.0 += random.random_range(0..3);
            let (now, ttl_ms, user) =
                (state.time.0, random.random_range(1..80), *USERS.choose(&mut random).unwrap());
            let change = |token: u8, login| {
                encode_token_change(TokenChange { hashes: vec![[token; 32]], ttl_ms, login })
            };
            model.retain(|_, (_, deadline)| *deadline >= now);
            match random.random_range(0..20) {
                0..7 if state.auth.enabled && state.auth.users.contains_key(user) => {
                    logins.push((number, user, state.auth.revision));
                }
                7..15 if let Some((token, user, revision)) = logins.pop() => {
                    let is_current = revision == state.auth.revision;
                    assert_eq!(
                        state.change_tokens(&change(token, Some((user.into(), revision)))),
                        is_current
                    );
                    model.extend(is_current.then_some((token, (user, now + ttl_ms))));
                    late_logins += usize::from(!is_current);
                }
                // A member renews only tokens that were valid. Their password may have changed since.
                15..18 => {
                    let token = random.random_range(number.saturating_sub(20)..=number);
                    if model.contains_key(&token) || state.tokens.get(&[token; 32], 0).is_none() {
                        assert!(state.change_tokens(&change(token, None)));
                        model
                            .entry(token)
                            .and_modify(|(_, deadline)| *deadline = (now + ttl_ms).max(*deadline));
                    }
                }
                18 => state = State::from_records(&state.into_records().collect::<Vec<_>>(), LIMITS).unwrap(),
                _ if state.auth.enabled && random.random() => {}
                _ => most_lost = most_lost.max(change_users(&mut state, &mut model, &mut random)),
            }
            for token in 0..=number {
                let found = state.tokens.get(&[token; 32], now).map(|(user, deadline)| (&**user, deadline));
                assert_eq!(
                    found,
                    model.get(&token).copied(),
                    "token {token} in step {number} of seed {seed}"
                );
            }
        }
    }
    assert!(most_lost >= 3 && late_logins > 0, "the seeds miss their purpose: {most_lost}, {late_logins}");
}
