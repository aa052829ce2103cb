//! Takes the place of signed tokens without the feature `server`. Only a command line can enable them, so a program
//! that embeds a member need not compile their library.

use std::convert::Infallible;
use std::time::Duration;

/// No value of this type exists.
#[derive(Debug)]
pub struct Jwt {
    never: Infallible,
    pub(super) ttl: Duration,
}

pub(super) struct Claims {
    pub(super) username: String,
    pub(super) revision: f64,
}

impl Jwt {
    pub(crate) fn load(_: &str) -> Result<Self, String> {
        Err("this program was built without the feature server".to_owned())
    }

    pub(super) fn sign(&self, _: &str, _: u64) -> Option<String> {
        match self.never {}
    }

    pub(super) fn verify(&self, _: &[u8]) -> Option<Claims> {
        match self.never {}
    }
}
