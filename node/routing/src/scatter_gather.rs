//! Sends one query about many items to all shards that have some of them.
//!
//! Each item has a *slot*, the hash of its id, and a shard has a range of slots. The caller's `ask`
//! gets the items of one shard. After a split or merge, it may fail as *moved*. All items are then
//! grouped and asked again, also those that had an answer, so `ask` must be safe to repeat. Any
//! other error fails the whole call, and cancels the other queries.

use std::collections::BTreeMap;
use std::future::Future;

use carillon_api::error::Failure;
use carillon_api::limits::QUERIES_CONCURRENT_MAX;
use carillon_core::{ShardId, Slot, SlotRange};
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::Instant;

use crate::query::Subject as _;
use crate::router::Router;

/// The items in one shard.
struct Part<T> {
    /// The positions of the items in the whole list.
    positions: Vec<usize>,
    items: Vec<T>,
}

impl Router {
    /// Queries all shards that have some of `items`, several at a time. Retries if a split moves
    /// items meanwhile. Returns each answer with the positions of its items.
    /// The answers have no order. `deadline` only ends the retries, so `ask` needs its own time
    /// limit.
    pub async fn ask_shards<T, A, F>(
        &self,
        items: &[T],
        slot_of: impl Fn(&T) -> Slot,
        deadline: Instant,
        ask: impl Fn(Vec<T>) -> F,
    ) -> Result<Vec<(Vec<usize>, A)>, Failure>
    where
        T: Clone,
        F: Future<Output = Result<A, Failure>>,
    {
        loop {
            // Read before the grouping, so that `rerouted` notices each change since then.
            let version = self.routing_version();
            let mut parts: BTreeMap<ShardId, Part<T>> = BTreeMap::new();
            for (position, item) in items.iter().enumerate() {
                let slot = slot_of(item);
                let part = parts.entry(self.shard_of(slot)).or_insert_with(|| Part {
                    positions: Vec::new(),
                    items: Vec::new(),
                });
                part.positions.push(position);
                part.items.push(item.clone());
            }

            let queries = parts.into_values().map(|part| {
                let answer = ask(part.items);
                async move { Ok((part.positions, answer.await?)) }
            });
            let answers: Result<Vec<_>, Failure> = futures_util::stream::iter(queries)
                .buffer_unordered(QUERIES_CONCURRENT_MAX)
                .try_collect()
                .await;

            match answers {
                Err(failure) if failure.is_moved() && Instant::now() < deadline => {
                    // This wait is short also if the routing stays the same, so the loop reaches
                    // its deadline.
                    self.rerouted(version).await;
                }
                answers => return answers,
            }
        }
    }

    /// Queries every shard that has a part of `range`, each for its own slots. Returns the answers in
    /// the order of the slots.
    pub async fn ask_range<A, F>(
        &self,
        range: SlotRange,
        deadline: Instant,
        ask: impl Fn(SlotRange) -> F,
    ) -> Result<Vec<A>, Failure>
    where
        F: Future<Output = Result<A, Failure>>,
    {
        let slots: Vec<Slot> = range.slots().collect();
        // The slots of a shard are consecutive, so their span has no slot of another shard.
        let ask = |slots: Vec<Slot>| ask(slots.span());
        let mut answers = self.ask_shards(&slots, |slot| *slot, deadline, ask).await?;
        // The answers arrive in any order. Each has at least one position.
        answers.sort_unstable_by_key(|(positions, _)| positions[0]);
        Ok(answers.into_iter().map(|(_, answer)| answer).collect())
    }
}

/// Sorts the answers of [`Router::ask_shards`] into the order of its `count` items. Each shard must
/// answer with one value for each of its items. Returns `None` if a value is missing.
pub fn in_order<A>(count: usize, answers: Vec<(Vec<usize>, Vec<A>)>) -> Option<Vec<A>> {
    let mut all: Vec<Option<A>> = (0..count).map(|_| None).collect();
    for (positions, answers) in answers {
        for (position, answer) in positions.into_iter().zip(answers) {
            all[position] = Some(answer);
        }
    }
    all.into_iter().collect()
}
