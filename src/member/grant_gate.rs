//! Makes the grants of new leases wait while the keep-alives of the present ones have a long backlog.

use crate::replica::LATE_GRANTS_MAX;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

#[derive(Debug)]
pub(crate) struct GrantGate {
    is_closed: watch::Sender<bool>,
    late_grants: Semaphore,
}

impl Default for GrantGate {
    fn default() -> Self {
        Self { is_closed: watch::Sender::default(), late_grants: Semaphore::new(LATE_GRANTS_MAX) }
    }
}

impl GrantGate {
    pub(crate) fn set_closed(&self, is_closed: bool) {
        self.is_closed.send_if_modified(|known| std::mem::replace(known, is_closed) != is_closed);
    }

    /// Waits until a grant may run. One that had to wait gets a permit, which it must keep until its answer.
    #[cfg_attr(not(feature = "v3"), allow(dead_code))]
    pub(crate) async fn pass(&self) -> Option<SemaphorePermit<'_>> {
        if !*self.is_closed.borrow() {
            return None;
        }
        // There are no errors, because `self` keeps the semaphore open and has the sender.
        let permit = self.late_grants.acquire().await.ok();
        _ = self.is_closed.subscribe().wait_for(|is_closed| !is_closed).await;
        permit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    /// Removes the futures that are ready, and returns their results.
    fn ready<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> Vec<F::Output> {
        let (mut context, mut results) = (Context::from_waker(Waker::noop()), Vec::new());
        futures.retain_mut(|future| match future.as_mut().poll(&mut context) {
            Poll::Ready(result) => {
                results.push(result);
                false
            }
            Poll::Pending => true,
        });
        results
    }

    #[test]
    fn only_the_grants_that_have_waited_run_in_limited_numbers() {
        let gate = GrantGate::default();
        let grants = || (0..3 * LATE_GRANTS_MAX).map(|_| Box::pin(gate.pass())).collect::<Vec<_>>();
        let mut late = grants();
        gate.set_closed(true);
        assert_eq!(ready(&mut late).len(), 0);

        gate.set_closed(false);
        let mut running = ready(&mut late);
        assert_eq!(running.len(), LATE_GRANTS_MAX);
        assert_eq!(ready(&mut grants()).len(), 3 * LATE_GRANTS_MAX);
        running.pop();
        running.extend(ready(&mut late));
        assert_eq!(running.len(), LATE_GRANTS_MAX);

        gate.set_closed(true);
        running.clear();
        assert_eq!(ready(&mut late).len(), 0, "the backlog is long again");
    }
}
