//! Checks and corrects the address that `-peer-addr auto` has chosen.
//!
//! A route alone proves nothing, because a default route leads everywhere. So the machine changes its address only for
//! a path on which a connection has succeeded. A partition opens no such path, and therefore changes nothing.
//!
//! | the present address | the machine takes |
//! | --- | --- |
//! | is called by a member, or reaches one | no other |
//! | is new, and the one that has worked before is back | that one |
//! | reaches no member | one that reaches a member |
//! | has never worked, or is gone | one that reaches a member, or else the discovery service |

use std::time::Duration;

/// The members get this long to call an address that has worked before.
const CALL_WAIT: Duration = Duration::from_secs(5);

/// A network gets this long to come up, before the path to the discovery service counts. That path may lead through
/// another network than the members use.
const NETWORK_WAIT: Duration = Duration::from_secs(10);

/// The route to a member or to the discovery service. `A` is an address.
#[derive(Clone, Copy, Debug)]
pub struct Path<A> {
    /// The address of this machine on that route.
    pub source: A,
    /// Otherwise, it leads to the discovery service.
    pub leads_to_member: bool,
    /// Whether a connection has just succeeded.
    pub is_open: bool,
    /// Whether `source` is in the network of the present address, as after a change by DHCP.
    pub is_same_network: bool,
}

/// What a machine should do after it has looked at its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check<A> {
    /// Nothing.
    Keep,
    /// It takes this address again.
    Return(A),
    /// It tries its paths, and passes them to [`AddressChoice::choose`].
    Survey {
        /// Whether the path to the discovery service may count.
        asks_service: bool,
    },
}

/// The address of a machine, and what is known about it. Times are readings of a monotonic clock.
#[derive(Clone, Debug)]
pub struct AddressChoice<A> {
    current: A,
    /// Whether a member has called this address, or was reached from it.
    has_worked: bool,
    /// The last address that has worked, while the present one has not.
    former: Option<A>,
    is_missing: bool,
    /// When the machine last had the address.
    present_at: Duration,
    /// When a member last called it.
    called_at: Duration,
}

impl<A: Copy + PartialEq> AddressChoice<A> {
    /// `has_worked` says that an earlier start has reached the cluster with this address.
    pub fn new(now: Duration, current: A, has_worked: bool) -> Self {
        Self { current, has_worked, former: None, is_missing: false, present_at: now, called_at: now }
    }

    /// Whether the address has ever reached a member, or was called by one.
    pub fn has_worked(&self) -> bool {
        self.has_worked
    }

    /// Forgets that the address has worked. The only member reaches its cluster with any address, so its last start
    /// proves nothing. But the survivor of a recovery must stay where the lost members look for it.
    pub fn doubt_if_alone(&mut self, now: Duration, is_alone_by_choice: bool) {
        if self.has_worked && is_alone_by_choice {
            *self = Self::new(now, self.current, false);
        }
    }

    /// `is_called` says that a member has a connection to this machine.
    pub fn check(&mut self, now: Duration, is_called: bool, has_address: impl Fn(A) -> bool) -> Check<A> {
        self.is_missing = !has_address(self.current);
        if self.is_missing {
            return self.return_or_survey(now, has_address);
        }
        self.present_at = now;
        if is_called {
            (self.has_worked, self.called_at) = (true, now);
        }
        if self.has_worked && now < self.called_at + CALL_WAIT {
            return Check::Keep;
        }
        self.return_or_survey(now, has_address)
    }

    fn return_or_survey(&mut self, now: Duration, has_address: impl Fn(A) -> bool) -> Check<A> {
        match self.former.filter(|former| !self.has_worked && has_address(*former)) {
            Some(former) => {
                *self = Self::new(now, former, true);
                Check::Return(former)
            }
            None => Check::Survey { asks_service: !self.has_worked || self.is_missing },
        }
    }

    /// Returns the address that the machine must take now, if it is another one. Earlier paths have priority.
    pub fn choose(&mut self, now: Duration, paths: &[Path<A>]) -> Option<A> {
        let reaches_member = paths.iter().any(|path| path.is_open && path.leads_to_member);
        let is_gone = |path: &Path<A>| {
            self.is_missing && (path.is_same_network || now >= self.present_at + NETWORK_WAIT)
        };
        let counts = |path: &&Path<A>| {
            path.is_open
                && if reaches_member { path.leads_to_member } else { !self.has_worked || is_gone(path) }
        };
        let sources: Vec<A> = paths.iter().filter(counts).map(|path| path.source).collect();
        if sources.contains(&self.current) {
            self.has_worked |= reaches_member;
            return None;
        }
        let (next, former) =
            (*sources.first()?, if self.has_worked { Some(self.current) } else { self.former });
        *self = Self { former, ..Self::new(now, next, reaches_member) };
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the address after each step. It begins with `a`, and `A` is in the same network.
    ///
    /// A step has its second, the addresses of the machine, and further words: `called`, or the source of an open path
    /// after `member:` or `service:`. `closed:` names a path to a member that does not answer.
    fn addresses(has_worked: bool, steps: &str) -> String {
        let (mut choice, mut current) = (AddressChoice::new(Duration::ZERO, 'a', has_worked), 'a');
        let step = |step: &str| {
            let words: Vec<&str> = step.split(' ').collect();
            let now = Duration::from_secs(words[0].parse().unwrap());
            let path = |word: &&str| {
                let (target, source) = word.split_once(':')?;
                let source = source.parse().ok()?;
                let is_open = target != "closed";
                Some(Path {
                    source,
                    leads_to_member: target != "service",
                    is_open,
                    is_same_network: source == 'A',
                })
            };
            let paths: Vec<_> = words.iter().filter_map(path).collect();
            current = match choice.check(now, words.contains(&"called"), |address| words[1].contains(address))
            {
                Check::Keep => current,
                Check::Return(former) => former,
                Check::Survey { .. } => choice.choose(now, &paths).unwrap_or(current),
            };
            current
        };
        steps.split(", ").map(step).collect()
    }

    #[test]
    fn only_an_open_path_changes_the_address() {
        for (has_worked, steps, expected) in [
            // The right network comes late, at the first start and at a later one.
            (false, "0 a, 3 ab service:b", "ab"),
            (true, "0 b service:b, 9 b service:b, 10 ab service:b", "aaa"),
            (true, "0 b service:b, 10 b service:b, 11 ab service:b, 99 ab service:b", "abaa"),
            (true, "10 b service:b, 11 b called, 99 ab service:b", "bbb"),
            // The address goes away.
            (true, "1 b member:b, 99 ab service:a", "bb"),
            (true, "1 A service:A", "A"),
            (true, "99 b closed:b", "a"),
            // A partition, and a firewall that is open in one direction.
            (true, "99 ab closed:b service:b", "a"),
            (true, "99 ab member:b member:a", "a"),
            (false, "0 ab member:a, 99 ab service:b", "aa"),
            // The members are in another network than the service.
            (false, "0 ab service:a member:b, 99 ab service:a", "bb"),
            (true, "4 ab member:b, 5 ab member:b", "ab"),
            (true, "99 ab called member:b, 103 ab member:b", "aa"),
        ] {
            assert_eq!(addresses(has_worked, steps), expected, "{steps}");
        }
    }
}
