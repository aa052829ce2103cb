//! Hashes and verifies passwords.
//!
//! A hash takes 40 ms of processor time and 19 MiB of memory, so that stolen hashes are useless. One
//! thread computes all hashes, one after the other. So logins cannot slow down other requests. It
//! starts with the first login.
//!
//! A request waits until all earlier ones of its network are done, and then for the thread. So the
//! networks take turns. It waits for as long as its client does, and leaves both queues when it is
//! dropped. The limits on connections and calls bound their length.
//!
//! Every request contains the password. A password that was correct is therefore remembered: not
//! itself, but a MAC of it, the user and the hash, with a random key that only this process knows. If
//! the user gets another password, the hash and thus the MAC are different.
//!
//! A network can only try a few wrong passwords in a period (see `tries`). So passwords cannot be
//! guessed, and the others can still log in.
//! No limit holds for a user on all networks, because it would let anybody lock that user out. A wrong password is
//! remembered too, and counts only once. So a client with an old password does not affect others at its address.

use super::failures::Failures;
use super::tries::{Mac, Source, Tries};
use crate::auth::Auth;
use crate::member::shares::{Budget, ClientId, Limits, Share};
use crate::system::supervisor::Supervisor;
use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use argon2::{Argon2, PasswordHash};
use crossbeam_channel::{Receiver, Sender};
use ring::hmac;
use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;
use tokio::sync::{OwnedMutexGuard, oneshot};

/// Maximum number of remembered passwords in each of the two generations. A fleet with more active users
/// would need a hash for most requests of the v2 API.
const KNOWN_MAX: usize = 50_000;

/// Hashes and verifies passwords.
pub(crate) struct Passwords {
    key: hmac::Key,
    shared: Arc<Shared>,
    failures: Mutex<Failures>,
    /// Lets one request of each network wait for `thread`.
    networks: Arc<Budget>,
    /// Locked while the thread has a job. Its waiters are served in order.
    thread: Arc<tokio::sync::Mutex<()>>,
    /// Passes jobs to the thread; `None` if it could not be started.
    jobs: OnceLock<Option<Sender<(Job, Turn)>>>,
    supervisor: Supervisor,
}

#[derive(Default)]
struct Shared {
    /// Passwords that were correct.
    known: Mutex<Known>,
    /// Passwords that were wrong.
    wrong: Mutex<Known>,
    tries: Mutex<Tries>,
}

/// The right to use the thread. The job keeps it, so a client gains nothing if it cancels its request.
type Turn = (Share, OwnedMutexGuard<()>);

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
    source: Source,
    reply: oneshot::Sender<bool>,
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
        let networks = Budget::new(Limits { connection: usize::MAX, address: 1, all: usize::MAX });
        Self {
            key,
            shared: Arc::default(),
            failures: Mutex::default(),
            networks,
            thread: Arc::default(),
            jobs: OnceLock::new(),
            supervisor: Supervisor::current(),
        }
    }

    /// Returns the hash of a new password, or `None` if it cannot be computed.
    pub(crate) async fn hash(&self, password: String) -> Option<String> {
        // All new passwords together count as one network, so that logins do not wait for all of them.
        let network = self.wait_in_network(Ipv4Addr::UNSPECIFIED.into()).await;
        let thread = Arc::clone(&self.thread).lock_owned().await;
        let (reply, answer) = oneshot::channel();
        self.submit(Job::Hash { password, reply }, (network, thread))?;
        answer.await.ok()
    }

    /// Whether this password was correct before.
    pub(crate) fn is_known(&self, login: Login<'_>) -> bool {
        lock(&self.shared.known).contains(&self.mac(login))
    }

    /// Returns whether a password is correct, or `None` if too many of this network were wrong. For an
    /// unknown user, the answer takes the same time.
    pub(crate) async fn verify(&self, login: Login<'_>, client: IpAddr) -> Option<bool> {
        let answer = self.compare(login, client).await;
        if answer == Some(false)
            && let Some(line) =
                lock(&self.failures).add(login.hash.map(|_| login.user), client, Instant::now())
        {
            tracing::warn!("{line}");
        }
        answer
    }

    /// Describes the logins that have failed in the last minute.
    pub(crate) fn failures(&self) -> Vec<String> {
        lock(&self.failures).recent(Instant::now())
    }

    async fn compare(&self, login: Login<'_>, client: IpAddr) -> Option<bool> {
        // Stored data and imports can contain the hash of the empty password.
        if login.password.is_empty() {
            return Some(false);
        }
        // During each wait, another request may have tried the same password, or used up the tries.
        let mac = self.mac(login);
        let source = Source::new(client, self.mac(Login { password: "", hash: None, ..login }));
        if let Break(answer) = self.answer_without_hash(&mac, source) {
            return answer;
        }
        let network = self.wait_in_network(client).await;
        if let Break(answer) = self.answer_without_hash(&mac, source) {
            return answer;
        }
        let thread = Arc::clone(&self.thread).lock_owned().await;
        if let Break(answer) = self.answer_without_hash(&mac, source) {
            return answer;
        }

        let (reply, answer) = oneshot::channel();
        let (password, hash) = (login.password.to_owned(), login.hash.map(str::to_owned));
        self.submit(Job::Verify(Verification { mac, password, hash, source, reply }), (network, thread))?;
        answer.await.ok()
    }

    /// Breaks with the result of [`Self::verify`], if earlier tries decide it.
    fn answer_without_hash(&self, mac: &Mac, source: Source) -> ControlFlow<Option<bool>> {
        if lock(&self.shared.known).contains(mac) {
            return Break(Some(true));
        }
        if lock(&self.shared.wrong).contains(mac) {
            return Break(Some(false));
        }
        let mut tries = lock(&self.shared.tries);
        tries.update(Instant::now());
        if tries.are_used_up(source) { Break(None) } else { Continue(()) }
    }

    async fn wait_in_network(&self, client: IpAddr) -> Share {
        // Connections have no limit of their own, so they need not be told apart.
        self.networks.take(ClientId::new(client, 0), 1).await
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

    fn submit(&self, job: Job, turn: Turn) -> Option<()> {
        let jobs = self.jobs.get_or_init(|| {
            let (sender, jobs) = crossbeam_channel::unbounded();
            let shared = Arc::clone(&self.shared);
            let started = self.supervisor.thread("passwords", move || run(&jobs, &shared));
            match started {
                Ok(_) => Some(sender),
                Err(error) => {
                    tracing::error!(%error, "cannot start the thread that verifies passwords; nobody can log in");
                    None
                }
            }
        });
        jobs.as_ref()?.send((job, turn)).ok()
    }
}

/// Computes hashes until `Passwords` is dropped.
fn run(jobs: &Receiver<(Job, Turn)>, shared: &Shared) {
    // For unknown users, so that the time of an answer does not tell which users exist.
    let unknown = hash("unknown user");
    for (job, _turn) in jobs {
        match job {
            Job::Hash { password, reply } => {
                if let Some(hash) = hash(&password) {
                    let _ = reply.send(hash);
                }
            }
            Job::Verify(Verification { mac, password, hash, source, reply }) => {
                let is_known_user = hash.is_some();
                let hash = hash.or_else(|| unknown.clone()).unwrap_or_default();
                let is_correct = is_correct(&password, &hash) && is_known_user;
                if is_correct {
                    lock(&shared.known).insert(mac);
                } else {
                    lock(&shared.wrong).insert(mac);
                    lock(&shared.tries).add_wrong(source);
                }
                let _ = reply.send(is_correct);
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

/// Like [`hash`], for a command. Refuses a password that could not log in.
#[cfg(feature = "server")]
pub(crate) fn hash_new(password: &str) -> Result<String, String> {
    crate::auth::check_password(password).map_err(|error| error.to_string())?;
    hash(password).ok_or_else(|| "cannot hash the password".to_owned())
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
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt as _, StreamExt as _};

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
        assert_eq!(passwords.verify(login(Some("damaged"), "any"), CLIENT).await, Some(false));
    }

    #[tokio::test]
    async fn a_network_can_only_try_some_passwords() {
        let passwords = Passwords::new();
        // This period does not end, however slowly the machine hashes.
        lock(&passwords.shared.tries).update(Instant::now() + std::time::Duration::from_hours(24));
        let equal = (0..100).map(|_| passwords.verify(login(None, "equal"), CLIENT));
        assert!(join_all(equal).await.iter().all(|answer| *answer == Some(false)));
        let texts: Vec<String> = (0..100).map(|number| number.to_string()).collect();
        let different = texts.iter().map(|text| passwords.verify(login(None, text), CLIENT));
        let answers = join_all(different).await;
        let tries = answers.iter().filter(|answer| answer.is_some()).count();
        assert_eq!(tries, TRIES_MAX as usize - 1, "the first one was \"equal\"");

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

    #[tokio::test]
    async fn networks_take_turns_and_cancelled_requests_cost_nothing() {
        let passwords = Passwords::new();
        let hash = bcrypt::hash("correct_horse", 4).unwrap();
        let users: Vec<String> = (0..300).map(|number| number.to_string()).collect();
        let login =
            |number: usize| Login { user: &users[number], password: "correct_horse", hash: Some(&hash) };
        // The first 100 requests come from one address, and each later one from its own.
        let address = |number: usize| Ipv4Addr::from_bits(number.max(99) as u32).into();

        let busy = passwords.thread.lock().await;
        let mut requests: Vec<_> =
            (0..300).map(|number| Box::pin(passwords.verify(login(number), address(number)))).collect();
        for request in &mut requests {
            assert_eq!(tokio::task::unconstrained(request).now_or_never(), None, "it waits");
        }
        requests.truncate(200);
        drop(busy);

        let numbered = requests.into_iter().enumerate();
        let answers: FuturesUnordered<_> =
            numbered.map(|(number, request)| request.map(move |answer| (number, answer))).collect();
        let answers: Vec<_> = answers.collect().await;
        assert!(answers.iter().all(|(_, answer)| *answer == Some(true)));
        assert!(answers[150..].iter().all(|(number, _)| *number < 100), "the others did not wait for these");
        assert!(!(200..300).any(|number| passwords.is_known(login(number))));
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
