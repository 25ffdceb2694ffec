//! Limits the number of concurrent searches, and shares them fairly among users. A search needs one of a
//! few *places* to run.
//!
//! A user holds at most one place. A free place goes to the waiting user whose searches have taken
//! the least time, so a quick search overtakes a queue of slow ones.
//!
//! All application backends count as one user, with the empty id.
//!
//! Owner of the state: [`Places`], behind one lock. It knows a user only while they search or wait.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Maximum number of waiting searches of a user. A call waits with up to 16, one for each shard.
const WAITING_PER_USER_MAX: usize = 64;
/// The same for all application backends together. They search without a user id.
const WAITING_OF_BACKENDS_MAX: usize = 4_096;

/// Too many searches of the user wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SearchQueueFull {
    /// The limit.
    pub max: usize,
}

/// A user with searches. Invariant: the user has a place, or a search that waits.
#[derive(Default)]
struct Searcher {
    /// The waiting searches, each with its number of arrival.
    waiting: VecDeque<(u64, oneshot::Sender<SearchPlace>)>,
    has_place: bool,
    /// The time for which the user has held places, since they last had no search.
    used: Duration,
}

struct State {
    /// The number of free places.
    free: usize,
    arrivals: u64,
    searchers: HashMap<Arc<str>, Searcher>,
}

impl State {
    /// Takes a free place for the next waiting search. `None` if no place is free, or no search can start.
    fn next(&mut self) -> Option<(Arc<str>, oneshot::Sender<SearchPlace>)> {
        let free = self.free.checked_sub(1)?;
        let all = self.searchers.iter_mut();
        // Of users with the same time, the earliest arrival goes first.
        let (user, searcher) = all
            .filter(|(_, one)| !one.has_place)
            .min_by_key(|(_, one)| (one.used, one.waiting.front().map(|(arrival, _)| *arrival)))?;
        let (_, search) = searcher.waiting.pop_front()?;
        searcher.has_place = true;
        self.free = free;
        Some((user.clone(), search))
    }

    fn release(&mut self, user: &str, used: Duration) {
        self.free += 1;
        if let Some(searcher) = self.searchers.get_mut(user) {
            searcher.has_place = false;
            // The queue of all backends may never empty, so their time would grow without limit,
            // and each user would always go first. Their time stays 0; they still hold one place
            // at most.
            if !user.is_empty() {
                searcher.used += used;
            }
            if searcher.waiting.is_empty() {
                self.searchers.remove(user);
            }
        }
    }
}

/// The places for concurrent searches.
pub(super) struct Places(Mutex<State>);

impl Places {
    pub fn new(places: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            free: places,
            arrivals: 0,
            searchers: HashMap::new(),
        })))
    }

    /// Waits for a place. Cancel-safe. A cancelled search stays in the queue, and counts against
    /// the limit, until its turn comes.
    pub async fn acquire(self: &Arc<Self>, user: &str) -> Result<SearchPlace, SearchQueueFull> {
        let max = match user {
            "" => WAITING_OF_BACKENDS_MAX,
            _ => WAITING_PER_USER_MAX,
        };
        let (search, place) = oneshot::channel();
        {
            let mut state = self.0.lock();
            state.arrivals += 1;
            let arrival = state.arrivals;
            let waiting = &mut state.searchers.entry(user.into()).or_default().waiting;
            if waiting.len() >= max {
                return Err(SearchQueueFull { max });
            }
            waiting.push_back((arrival, search));
        }
        self.assign();
        Ok(place.await.expect("a search leaves the queue with a place"))
    }

    /// Gives the free places to waiting searches.
    fn assign(self: &Arc<Self>) {
        loop {
            let Some((user, search)) = self.0.lock().next() else {
                return;
            };
            let place = SearchPlace {
                places: Some(self.clone()),
                user,
                since: Instant::now(),
            };
            // The caller has left. Dropping the place would call this function again, recursively
            // for each cancelled search. So release it here, and let the loop pass it on.
            if let Err(mut cancelled) = search.send(place) {
                cancelled.release();
            }
        }
    }
}

/// The right to run one search; dropping it passes it on.
pub struct SearchPlace {
    /// `None` once the place is released.
    places: Option<Arc<Places>>,
    user: Arc<str>,
    since: Instant,
}

impl SearchPlace {
    /// Frees the place without passing it on. Returns `None` if it was released before.
    fn release(&mut self) -> Option<Arc<Places>> {
        let places = self.places.take()?;
        places.0.lock().release(&self.user, self.since.elapsed());
        Some(places)
    }
}

impl Drop for SearchPlace {
    fn drop(&mut self) {
        if let Some(places) = self.release() {
            places.assign();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn searches_of_one_user_leave_a_place_for_others() {
        let places = Places::new(2);
        let first = places.acquire("eve").await;
        let mut queue: Vec<_> = (0..WAITING_PER_USER_MAX)
            .map(|_| Box::pin(places.acquire("eve")))
            .collect();
        assert!(
            queue
                .iter_mut()
                .all(|waiter| waiter.now_or_never().is_none())
        );
        assert!(places.acquire("eve").await.is_err());
        assert!(places.acquire("ann").now_or_never().is_some());
        // Cancelled searches keep no place.
        drop((queue, first));
        let state = places.0.lock();
        assert_eq!((state.free, state.searchers.len()), (2, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_searches_of_backends_do_not_delay_their_next_one() {
        let places = Places::new(1);
        let slow = places.acquire("").await;
        let [mut backend, mut ann] = ["", "ann"].map(|user| Box::pin(places.acquire(user)));
        for search in [&mut backend, &mut ann] {
            assert!(search.now_or_never().is_none());
        }
        tokio::time::advance(Duration::from_secs(1)).await;
        drop(slow);
        assert!(backend.now_or_never().is_some_and(|place| place.is_ok()));
    }

    #[tokio::test(start_paused = true)]
    async fn quick_searches_overtake_slow_ones() {
        let places = Places::new(1);
        let slow = places.acquire("eve").await;
        let [mut eve, mut ann, mut ann_again] =
            ["eve", "ann", "ann"].map(|user| Box::pin(places.acquire(user)));
        for search in [&mut eve, &mut ann, &mut ann_again] {
            assert!(search.now_or_never().is_none());
        }
        tokio::time::advance(Duration::from_secs(1)).await;
        drop(slow);
        for search in [ann, ann_again, eve] {
            assert!(search.now_or_never().is_some_and(|place| place.is_ok()));
        }
    }
}
