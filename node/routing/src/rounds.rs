//! Rounds of requests to all other nodes, for the admin API.
//!
//! `Rounds` keeps an unreachable node from delaying each round. `SharedRound` lets concurrent callers
//! share one round. Owner of the state: these two, behind their mutexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use carillon_core::ids::NodeId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// A node that does not answer within this time counts as unreachable.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a round waits for a node whose last request has timed out. The request continues in the
/// background. If it succeeds within [`ANSWER_TIMEOUT`], later rounds give the node the full time.
const TIMED_OUT_WAIT: Duration = Duration::from_millis(250);
/// The minimum time between the starts of two shared rounds, for each node that they ask.
const PAUSE_PER_NODE: Duration = Duration::from_millis(5);
/// The limit of that time in large clusters.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The answer of each node; `None` if it has failed or is late.
pub type Answers<T> = BTreeMap<NodeId, Option<T>>;

/// Runs rounds of requests.
#[derive(Default)]
pub(crate) struct Rounds {
    /// The nodes whose last request has timed out.
    timed_out: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl Rounds {
    /// Runs the requests concurrently.
    pub(crate) async fn run<T, F>(&self, requests: Vec<(NodeId, F)>) -> Answers<T>
    where
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let (began, had_timed_out) = (Instant::now(), self.timed_out.lock().clone());
        let mut tasks = Vec::new();
        for (node, request) in requests {
            let timed_out = self.timed_out.clone();
            // A task of its own lets the request continue after the round has stopped waiting for
            // it.
            let task = tokio::spawn(async move {
                let answer = timeout(ANSWER_TIMEOUT, request).await.ok().flatten();
                // A request that fails at once delays no round. A slow failure counts as a timeout:
                // the connection to a node behind a partition has a shorter limit of its own.
                if answer.is_some() || began.elapsed() < TIMED_OUT_WAIT {
                    timed_out.lock().remove(&node);
                } else {
                    timed_out.lock().insert(node);
                }
                answer
            });
            tasks.push((node, task));
        }

        let mut answers = Answers::new();
        for (node, task) in tasks {
            let ended = if had_timed_out.contains(&node) {
                timeout_at(began + TIMED_OUT_WAIT, task).await.ok()
            } else {
                Some(task.await)
            };
            // A late task, an aborted task and a failed request all give `None`.
            answers.insert(node, ended.and_then(Result::ok).flatten());
        }
        answers
    }
}

/// The last completed round.
struct Finished<T> {
    number: u64,
    /// The earliest start of the next round. The pause limits the load that callers cause on all
    /// nodes.
    next_at: Instant,
    answers: Answers<T>,
}

/// Gives one round to all callers that were waiting when it began. No caller gets an older round,
/// so each sees the changes that were complete before its call, on whichever node.
#[derive(Default)]
pub(crate) struct SharedRound<T> {
    /// The number of the last round that has begun.
    begun: AtomicU64,
    /// Locked during a round, so other callers wait here.
    last: tokio::sync::Mutex<Option<Finished<T>>>,
}

impl<T: Clone> SharedRound<T> {
    /// The answers of a round that begins after this call. Runs `round` unless another caller runs
    /// its own.
    pub(crate) async fn join(&self, round: impl Future<Output = Answers<T>>) -> Answers<T> {
        // Read this before waiting for the lock: a round with a higher number has begun after this
        // call.
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some(finished) = &*last {
            if finished.number > begun_before {
                return finished.answers.clone();
            }
            if finished.next_at > Instant::now() {
                sleep_until(finished.next_at).await;
            }
        }

        let (number, began) = (
            self.begun.fetch_add(1, Ordering::SeqCst) + 1,
            Instant::now(),
        );
        let answers = round.await;
        *last = Some(Finished {
            number,
            next_at: began + (PAUSE_PER_NODE * answers.len() as u32).min(PAUSE_MAX),
            answers: answers.clone(),
        });
        answers
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const NODE: NodeId = NodeId(2);

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_a_round_that_began_after_their_calls() {
        let (shared, rounds) = (SharedRound::<u64>::default(), AtomicU64::new(0));
        let round = async || {
            let number = rounds.fetch_add(1, Ordering::SeqCst) + 1;
            sleep(Duration::from_millis(20)).await;
            Answers::from([(NODE, Some(number))])
        };
        // The first caller begins a round. The ten others arrive too late for it.
        let answers = join_all((0..11).map(|_| shared.join(round()))).await;
        assert_eq!(answers[0][&NODE], Some(1));
        assert!(answers[1..].iter().all(|all| all[&NODE] == Some(2)));
        assert_eq!(rounds.load(Ordering::SeqCst), 2);
        assert_eq!(shared.join(round()).await[&NODE], Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_node_delays_one_round_and_returns_when_it_answers() {
        let rounds = Rounds::default();
        let ask = async |delay_s: u64| {
            let began = Instant::now();
            let request = async move {
                sleep(Duration::from_secs(delay_s)).await;
                Some(())
            };
            let answers = rounds.run(vec![(NODE, request)]).await;
            (answers[&NODE].is_some(), began.elapsed())
        };
        assert_eq!(ask(60).await, (false, ANSWER_TIMEOUT));
        assert_eq!(ask(1).await, (false, TIMED_OUT_WAIT));
        sleep(ANSWER_TIMEOUT).await;
        assert_eq!(ask(1).await, (true, Duration::from_secs(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn node_whose_connections_time_out_delays_one_round() {
        let (rounds, connect_timeout) = (Rounds::default(), ANSWER_TIMEOUT / 2);
        for expected in [connect_timeout, TIMED_OUT_WAIT, TIMED_OUT_WAIT] {
            let began = Instant::now();
            let request = async move {
                sleep(connect_timeout).await;
                None::<()>
            };
            rounds.run(vec![(NODE, request)]).await;
            assert_eq!(began.elapsed(), expected);
            sleep(ANSWER_TIMEOUT).await;
        }
    }
}
