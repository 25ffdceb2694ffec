//! The streams and calls of users on this node, so that a ban or a revocation can end them.
//!
//! Each stream or call registers an [`Activity`]. A ban tells all activities of the user to end,
//! and then waits for them. It waits on a channel that carries no message. Each activity holds a
//! sender, so the channel closes when the last one is dropped.
//!
//! Owner of the state: the mutex around the activities, held for one lookup.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_core::UserId;
use carillon_core::tenants::TenantId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// The running activities of each user on this node.
#[derive(Default)]
pub(crate) struct ActiveUsers {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    users: HashMap<UserId, Vec<Running>>,
    /// The number of the last activity.
    last: u64,
}

/// The part of an [`Activity`] that ends it.
struct Running {
    number: u64,
    /// See [`Caller::token_issued_at_ms`].
    token_issued_at_ms: Option<i64>,
    /// The caller is the application backend, which the suspension of a tenant does not stop.
    is_backend: bool,
    /// Tells the activity why it must end. `None` once that is done.
    end: Option<oneshot::Sender<Failure>>,
    /// The channels that close when the activity has ended.
    waiters: Vec<mpsc::Sender<Infallible>>,
}

/// A stream or call of a user. It runs until it is dropped.
pub(crate) struct Activity {
    active_users: Arc<ActiveUsers>,
    user: UserId,
    number: u64,
    end: oneshot::Receiver<Failure>,
}

impl ActiveUsers {
    /// Begins an activity of a caller who acts as `user`.
    /// [`Self::end`] does not affect later activities. So call this before checking the account, or
    /// a ban between the two would be missed.
    pub fn begin(self: &Arc<Self>, caller: &Caller, user: &UserId) -> Activity {
        let (sender, end) = oneshot::channel();
        let mut state = self.state.lock();
        state.last += 1;
        let number = state.last;
        state.users.entry(user.clone()).or_default().push(Running {
            number,
            token_issued_at_ms: caller.token_issued_at_ms(),
            is_backend: matches!(caller, Caller::Backend(_)),
            end: Some(sender),
            waiters: Vec::new(),
        });
        Activity {
            active_users: self.clone(),
            user: user.clone(),
            number,
            end,
        }
    }

    /// Tells all activities of a user to end. The returned channel closes when they have ended.
    pub fn end(&self, user: &UserId, why: &Failure) -> mpsc::Receiver<Infallible> {
        self.end_if(user, why, |_| true)
    }

    /// Tells the activities of all users of a tenant to end, except those of the application backend.
    pub fn end_tenant(&self, tenant: &TenantId, why: &Failure) {
        let mut state = self.state.lock();
        let users = state.users.iter_mut();
        let users = users.filter(|(user, _)| user.as_str().starts_with(tenant.prefix()));
        let all = users
            .flat_map(|(_, all)| all)
            .filter(|running| !running.is_backend);
        for end in all.filter_map(|running| running.end.take()) {
            // The activity may have just ended.
            let _ = end.send(why.clone());
        }
    }

    /// Like [`Self::end`], but only for the activities that `must_end` selects by the issue time of
    /// their token.
    pub fn end_if(
        &self,
        user: &UserId,
        why: &Failure,
        must_end: impl Fn(Option<i64>) -> bool,
    ) -> mpsc::Receiver<Infallible> {
        let (waiter, ended) = mpsc::channel(1);
        let mut state = self.state.lock();
        let all = state.users.get_mut(user).into_iter().flatten();
        for running in all.filter(|running| must_end(running.token_issued_at_ms)) {
            if let Some(end) = running.end.take() {
                // The activity may have just ended.
                let _ = end.send(why.clone());
            }
            running.waiters.push(waiter.clone());
        }
        ended
    }
}

impl Activity {
    /// Runs `work`, unless a ban or a revocation interrupts it. Then it drops the work, and returns
    /// the reason.
    /// The reason is delivered once, so do not call this again after it.
    pub async fn run<T>(
        &mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            // A ban wins over work that is ready at the same time.
            biased;
            Ok(why) = &mut self.end => Err(why),
            result = work => result,
        }
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        let mut state = self.active_users.state.lock();
        let Some(activities) = state.users.get_mut(&self.user) else {
            return;
        };
        // This drops the activity's `waiters`, which ends the wait of a ban.
        activities.retain(|running| running.number != self.number);
        let was_last = activities.is_empty();
        if was_last {
            state.users.remove(&self.user);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use carillon_api::error::Reason;
    use futures_util::FutureExt as _;

    use super::*;

    fn banned() -> Failure {
        Failure::new(Reason::Banned, "the caller is banned")
    }

    #[tokio::test]
    async fn end_reaches_all_activities_of_one_user() {
        let active_users = Arc::<ActiveUsers>::default();
        let [al, bo] = ["al", "bo"].map(|id| UserId::copied(id).expect("an id"));
        let mut call = active_users.begin(&Caller::Anyone, &al);
        let mut stream = active_users.begin(&Caller::Anyone, &al);
        let mut others = active_users.begin(&Caller::Anyone, &bo);
        let mut ended = active_users.end(&al, &banned());
        assert_eq!(call.run(pending::<Result<(), _>>()).await, Err(banned()));
        assert_eq!(stream.run(ready(Ok(()))).await, Err(banned()));
        assert_eq!(others.run(ready(Ok(()))).await, Ok(()));
        let mut ended_again = active_users.end(&al, &banned());
        // A later activity is not ended, and nothing waits for it.
        let mut later = active_users.begin(&Caller::Anyone, &al);
        assert!(ended.recv().now_or_never().is_none(), "the call still runs");
        assert!(ended_again.recv().now_or_never().is_none());
        drop((call, stream));
        assert_eq!(ended.recv().now_or_never(), Some(None));
        assert_eq!(ended_again.recv().now_or_never(), Some(None));
        assert_eq!(later.run(ready(Ok(()))).await, Ok(()));
        drop((later, others));
        assert!(active_users.state.lock().users.is_empty());
    }
}
