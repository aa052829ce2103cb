//! An administrator who changes users, roles, tokens and rate limits, so that the saved states contain them.

use super::World;
use quorate_core::auth::{Auth, AuthError, Grant, KeyRange, Permissions, ROOT, TokenChange};
use quorate_core::proto::command::LimitChange;
use quorate_core::replica::{Input, Token, UserLimit};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

/// The token of all these requests. Their answers are ignored.
const ADMINISTRATOR: Token = Token((1 << 61) + 2);

impl World {
    pub(super) fn change_users(&mut self, at: usize) {
        let (member, rng, token) = (&mut self.members[at], &mut self.rng, ADMINISTRATOR);
        let Some(auth) = member.replica.as_ref().map(|replica| &replica.state().auth) else { return };
        let name = [ROOT, ROOT, "ann", "bob"][rng.random_range(0..4)].to_owned();
        let input = match rng.random_range(0..8) {
            0 => {
                let (hashes, ttl_ms) = (vec![rng.random()], rng.random_range(1..20_000));
                let change = TokenChange { hashes, ttl_ms, login: Some((name, auth.revision)) };
                Input::ChangeTokens { token, change }
            }
            1 => {
                let [per_second, bytes_per_second, leases] = std::array::from_fn(|_| rng.random_range(0..3));
                let limit = UserLimit { per_second: per_second as u32, bytes_per_second, leases };
                Input::ChangeLimit { token, change: LimitChange { limit: Some(limit.for_user(name)) } }
            }
            _ => {
                let Ok((next, ())) = auth.changed(|auth| change(auth, &name, rng)) else { return };
                Input::ChangeAuth { token, auth: Box::new(next) }
            }
        };
        member.inputs.push(input);
    }
}

fn change(auth: &mut Auth, name: &str, rng: &mut ChaCha8Rng) -> Result<(), AuthError> {
    let (text, role) = (format!("/{}", rng.random_range(0..100)), format!("role of {name}"));
    match rng.random_range(0..4) {
        0 if auth.enabled => auth.disable(),
        0 => auth.enable(Permissions::all()),
        1 if auth.users.contains_key(name) => auth.delete_user(name),
        1 | 2 => auth.create_user(name, Some(text), rng.random_bool(0.5).then(|| vec![role])).map(drop),
        _ if rng.random_range(0..4) == 0 => auth.delete_role(&role),
        _ => {
            if !auth.roles.contains_key(&role) {
                auth.create_role(&role, Permissions::new(Some(vec![text.clone()]), None))?;
            }
            let grant =
                Grant { keys: KeyRange::new(text.as_bytes(), b"/z"), read: true, write: rng.random() };
            auth.roles.update(&role, |role| role.grant(grant));
            Ok(())
        }
    }
}
