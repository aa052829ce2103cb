//! Hashes and verifies passwords.
//!
//! A hash takes 40 ms of processor time and 19 MiB of memory, so that stolen hashes are useless. One
//! thread computes all hashes, one after the other, and its queue is short. So logins cannot slow
//! down other requests. It starts with the first login.
//!
//! Every request contains the password. A password that was correct is therefore remembered: not
//! itself, but a MAC of it, the user and the hash, with a random key that only this process knows. If
//! the user gets another password, the hash and thus the MAC are different.
//!
//! A network can only try a few wrong passwords in a period, and only verify a few at the same time;
//! further ones wait (see `tries`). So passwords cannot be guessed, and the others can still log in.
//! There is no limit per user, because it would let anybody lock a user out. Equal wrong passwords
//! count once in a period, so a client with an old password does not affect others at its address.

use super::tries::{Admission, Mac, Tries};
use crate::auth::Auth;
use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use argon2::{Argon2, PasswordHash};
use crossbeam_channel::{Receiver, Sender};
use ring::hmac;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum number of passwords that wait to be hashed.
const QUEUE_MAX: usize = 16;

/// Maximum number of remembered passwords in each of the two generations.
const KNOWN_MAX: usize = 4096;

/// How long a login may wait until its password can be verified.
const PATIENCE: Duration = Duration::from_secs(5);

/// Time between two attempts to verify a password; about the duration of a verification.
const RETRY_INTERVAL: Duration = Duration::from_millis(40);

/// Hashes and verifies passwords.
pub(crate) struct Passwords {
    key: hmac::Key,
    shared: Arc<Shared>,
    /// The queue of the thread; `None` if it could not be started.
    jobs: OnceLock<Option<Sender<Job>>>,
}

#[derive(Default)]
struct Shared {
    /// Passwords that were correct.
    known: Mutex<Known>,
    tries: Mutex<Tries>,
    /// The requests that wait for the verification of each password.
    waiting: Mutex<HashMap<Mac, Vec<oneshot::Sender<bool>>>>,
}

/// Remembers the most recent passwords.
#[derive(Default)]
struct Known {
    recent: HashSet<Mac>,
    older: HashSet<Mac>,
}

impl Known {
    fn contains(&mut self, mac: &Mac) -> bool {
        if self.recent.contains(mac) {
            return true;
        }
        let found = self.older.remove(mac);
        if found {
            self.insert(*mac);
        }
        found
    }

    fn insert(&mut self, mac: Mac) {
        if self.recent.len() >= KNOWN_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(mac);
    }
}

enum Job {
    /// Computes the hash of a new password.
    Hash {
        password: String,
        reply: oneshot::Sender<String>,
    },
    Verify(Verification),
}

struct Verification {
    mac: Mac,
    password: String,
    /// `None` for an unknown user.
    hash: Option<String>,
    client: IpAddr,
}

/// The name and password in a request, and the hash of the user's password; `None` if there is no
/// such user, or if it has no password.
#[derive(Clone, Copy)]
pub(crate) struct Login<'a> {
    pub(crate) user: &'a str,
    pub(crate) password: &'a str,
    pub(crate) hash: Option<&'a str>,
}

impl<'a> Login<'a> {
    pub(crate) fn new(auth: &'a Auth, user: &'a str, password: &'a str) -> Self {
        Self { user, password, hash: auth.password(user).filter(|hash| !hash.is_empty()) }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Passwords {
    pub(crate) fn new() -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>());
        Self { key, shared: Arc::default(), jobs: OnceLock::new() }
    }

    /// Returns the hash of a new password, or `None` if too many passwords are waiting.
    pub(crate) async fn hash(&self, password: String) -> Option<String> {
        let (reply, answer) = oneshot::channel();
        self.submit(Job::Hash { password, reply })?;
        answer.await.ok()
    }

    /// Whether this password was correct before.
    pub(crate) fn is_known(&self, login: Login<'_>) -> bool {
        lock(&self.shared.known).contains(&self.mac(login))
    }

    /// Returns whether a password is correct, or `None` if too many passwords are waiting. For an
    /// unknown user, the answer takes the same time.
    pub(crate) async fn verify(&self, login: Login<'_>, client: IpAddr) -> Option<bool> {
        let mac = self.mac(login);
        let started = Instant::now();
        loop {
            if lock(&self.shared.known).contains(&mac) {
                return Some(true);
            }
            {
                let mut tries = lock(&self.shared.tries);
                tries.update(Instant::now());
                if tries.wrong.contains(&mac) {
                    return Some(false);
                }
            }
            match self.begin(mac, login, client) {
                Ok(answer) => return answer.await.ok(),
                Err(Admission::Later) if started.elapsed() < PATIENCE => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(_) => return None,
            }
        }
    }

    /// Starts to verify a password, unless this has already begun for another request.
    fn begin(
        &self,
        mac: Mac,
        Login { password, hash, .. }: Login<'_>,
        client: IpAddr,
    ) -> Result<oneshot::Receiver<bool>, Admission> {
        // The thread needs this lock before it answers, so it does not miss this request.
        let mut waiting = lock(&self.shared.waiting);
        if !waiting.contains_key(&mac) {
            let admission = lock(&self.shared.tries).begin(client);
            if admission != Admission::Begun {
                return Err(admission);
            }
            let (password, hash) = (password.to_owned(), hash.map(str::to_owned));
            if self.submit(Job::Verify(Verification { mac, password, hash, client })).is_none() {
                lock(&self.shared.tries).end(client, false);
                return Err(Admission::Later);
            }
        }
        let (reply, answer) = oneshot::channel();
        waiting.entry(mac).or_default().push(reply);
        Ok(answer)
    }

    fn mac(&self, Login { user, password, hash }: Login<'_>) -> Mac {
        let mut context = hmac::Context::with_key(&self.key);
        // The lengths separate the texts.
        for text in [hash.unwrap_or_default(), user, password] {
            context.update(&text.len().to_le_bytes());
            context.update(text.as_bytes());
        }
        context.sign().as_ref().try_into().expect("HMAC-SHA-256 has 32 bytes")
    }

    fn submit(&self, job: Job) -> Option<()> {
        let jobs = self.jobs.get_or_init(|| {
            let (sender, jobs) = crossbeam_channel::bounded(QUEUE_MAX);
            let shared = Arc::clone(&self.shared);
            let started = std::thread::Builder::new().name("passwords".into()).spawn(move || run(&jobs, &shared));
            match started {
                Ok(_) => Some(sender),
                Err(error) => {
                    tracing::error!(%error, "cannot start the thread that verifies passwords; nobody can log in");
                    None
                }
            }
        });
        jobs.as_ref()?.try_send(job).ok()
    }
}

/// Computes hashes until `Passwords` is dropped.
fn run(jobs: &Receiver<Job>, shared: &Shared) {
    // For unknown users, so that the time of an answer does not tell which users exist.
    let unknown = hash("unknown user");
    for job in jobs {
        match job {
            Job::Hash { password, reply } => {
                if let Some(hash) = hash(&password) {
                    let _ = reply.send(hash);
                }
            }
            Job::Verify(Verification { mac, password, hash, client }) => {
                let is_known_user = hash.is_some();
                let hash = hash.or_else(|| unknown.clone()).unwrap_or_default();
                let is_correct = is_correct(&password, &hash) && is_known_user;
                if is_correct {
                    lock(&shared.known).insert(mac);
                }
                {
                    let mut tries = lock(&shared.tries);
                    tries.end(client, !is_correct);
                    if !is_correct {
                        tries.wrong.insert(mac);
                    }
                }
                for waiting in lock(&shared.waiting).remove(&mac).into_iter().flatten() {
                    let _ = waiting.send(is_correct);
                }
            }
        }
    }
}

/// Returns the argon2id hash of a password with a random salt, in the PHC format. `None` if there is
/// no memory or no random number.
fn hash(password: &str) -> Option<String> {
    match Argon2::default().hash_password(password.as_bytes()) {
        Ok(hash) => Some(hash.to_string()),
        Err(error) => {
            tracing::error!(%error, "cannot hash a password");
            None
        }
    }
}

fn is_correct(password: &str, hash: &str) -> bool {
    if hash.starts_with("$2") {
        // From an etcd.
        return bcrypt::verify(password, hash).unwrap_or(false);
    }
    let parsed = PasswordHash::new(hash);
    parsed.is_ok_and(|hash| Argon2::default().verify_password(password.as_bytes(), &hash).is_ok())
}

#[cfg(test)]
mod tests {
    use super::super::tries::TRIES_MAX;
    use super::*;
    use futures_util::future::join_all;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn login<'a>(hash: Option<&'a str>, password: &'a str) -> Login<'a> {
        Login { user: "ann", password, hash }
    }

    #[tokio::test]
    async fn passwords_of_quorate_and_etcd_are_verified() {
        let passwords = Passwords::new();
        let hash = passwords.hash("correct_horse".into()).await.unwrap();
        assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{hash}");
        // Written by etcd 3.4 for the password "correct_horse".
        let bcrypt = "$2a$10$.Bk8MmJxyOMO61DR8Ql/ouXAhsKJmSdNDBhklw0EnGV2cgbpgwf4K";
        for hash in [hash.as_str(), bcrypt] {
            let (right, wrong) = (login(Some(hash), "correct_horse"), login(Some(hash), "correct_horsf"));
            assert!(!passwords.is_known(right));
            for _ in 0..2 {
                assert_eq!(passwords.verify(right, CLIENT).await, Some(true), "{hash}");
                assert_eq!(passwords.verify(wrong, CLIENT).await, Some(false), "{hash}");
                assert!(passwords.is_known(right) && !passwords.is_known(wrong));
            }
        }
        assert_eq!(passwords.verify(login(None, "unknown user"), CLIENT).await, Some(false));
        assert_eq!(passwords.verify(login(Some("damaged"), ""), CLIENT).await, Some(false));
    }

    #[tokio::test]
    async fn a_network_can_only_try_some_passwords() {
        let passwords = Passwords::new();
        let equal = (0..100).map(|_| passwords.verify(login(None, "equal"), CLIENT));
        assert!(join_all(equal).await.iter().all(|answer| *answer == Some(false)));
        let texts: Vec<String> = (0..100).map(|number| number.to_string()).collect();
        let different = texts.iter().map(|text| passwords.verify(login(None, text), CLIENT));
        let answers = join_all(different).await;
        let tries = answers.iter().filter(|answer| answer.is_some()).count();
        assert_eq!(tries, TRIES_MAX as usize - 1, "the first one was \"equal\"");
        assert!(lock(&passwords.shared.waiting).is_empty());

        // Others can log in, and correct passwords do not count.
        let (other, hash) = ([10, 0, 0, 1].into(), hash("correct_horse").unwrap());
        let correct = texts.iter().take(3 * TRIES_MAX as usize).map(|user| {
            let login = Login { user, password: "correct_horse", hash: Some(&hash) };
            passwords.verify(login, other)
        });
        assert!(
            join_all(correct).await.iter().all(|answer| *answer == Some(true)),
            "they come at the same time"
        );
    }

    #[test]
    fn the_most_recent_passwords_are_remembered() {
        let mac = |number: usize| {
            let mut mac = [0; 32];
            mac[..8].copy_from_slice(&number.to_le_bytes());
            mac
        };
        let mut known = Known::default();
        for number in 0..3 * KNOWN_MAX {
            known.insert(mac(number));
            assert!(known.contains(&mac(0)), "it is used all the time");
        }
        assert!(!known.contains(&mac(1)));
        assert!(known.recent.len() + known.older.len() <= 2 * KNOWN_MAX);
    }
}
