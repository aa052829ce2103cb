//! A member does not send a write to the leader after its client has given up.

use bytes::Bytes;
use quorate_core::proto::command::{Batch, request::Body};
use quorate_core::replica::Token;
use std::collections::{BTreeSet, HashMap, HashSet};

#[derive(Default)]
pub struct Abandoned {
    /// The values of writes whose members do not know yet that the client has given up.
    given_up: HashMap<Token, Bytes>,
    forbidden: HashSet<Bytes>,
}

impl Abandoned {
    pub fn given_up(&mut self, token: Token, value: Bytes) {
        if !value.is_empty() {
            self.given_up.insert(token, value);
        }
    }

    /// Call when a core learns of it.
    pub fn noticed(&mut self, tokens: &BTreeSet<Token>) {
        self.forbidden.extend(tokens.iter().filter_map(|token| self.given_up.remove(token)));
    }

    pub fn sent(&self, forwarded: &[Batch]) {
        for request in forwarded.iter().flat_map(|batch| &batch.requests) {
            if let Some(Body::Write(write)) = &request.body {
                assert!(!self.forbidden.contains(&write.value), "sent the abandoned write {:?}", write.value);
            }
        }
    }
}
