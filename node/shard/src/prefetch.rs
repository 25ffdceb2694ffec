//! Fetches the records of committed commands in parallel, before they are applied in order.
//!
//! A replica applies commands on one thread, so it would wait for each disk read in turn. A *slow
//! read* is a lookup that has waited for the disk.
//!
//! Blocking threads apply each command to the present state, and drop its writes. The real batch then
//! finds their reads in memory. A record that they miss costs it one more read, and changes nothing.
//!
//! These dry runs double the work of a command, so they run only while the disk is slow.

use std::sync::Arc;

use carillon_core::apply::{ApplyContext, SideEffect, apply};
use carillon_core::command::{
    AdvanceOutbox, BatchReader, Command, Deliver, DeliverRun, NotifyMembers, Numbered,
    is_exclusive_batch,
};
use carillon_raft::CommittedEntry;
use carillon_store::{ShardBatch, ShardStore, contain, slow_reads};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::subscribers::Subscribers;

/// Maximum number of threads that fetch for one batch.
const THREADS_MAX: usize = 32;
/// Limits the threads that fetch for all shards.
static THREADS: Semaphore = Semaphore::const_new(2 * THREADS_MAX);
/// Number of dry runs that take about as long as the quickest slow read. So prefetching pays while
/// at least one in this many commands has a slow read.
const RUNS_PER_SLOW_READ: i64 = 16;
/// Maximum number of dry runs after the last slow read.
const CREDIT_MAX: i64 = 4_096;

/// Prefetches for the state machine of one replica.
pub(crate) struct Prefetcher {
    /// Each slow read raises this number, and each dry run lowers it. Batches are prefetched while it is
    /// positive.
    credit: i64,
}

impl Prefetcher {
    /// The first batch is prefetched: after a start it is large, and the caches are empty.
    pub fn new() -> Self {
        Self { credit: 1 }
    }

    /// Whether the next batch is likely to wait for the disk.
    pub fn is_needed(&self) -> bool {
        self.credit > 0
    }

    /// Records the [`slow_reads`] of commands.
    pub fn count_slow_reads(&mut self, reads: u64) {
        self.credit = CREDIT_MAX.min(self.credit + reads.cast_signed() * RUNS_PER_SLOW_READ);
    }

    /// Fetches what the entries read, for the next batch of `state`.
    pub async fn fetch(
        &mut self,
        state: &mut ShardStore,
        subscribers: &Arc<Subscribers>,
        entries: &[CommittedEntry],
    ) {
        let mut runs = Vec::new();
        let payloads = entries.iter().filter_map(|entry| entry.payload.clone());
        // An exclusive entry, such as a split or a checksum, is about the whole shard.
        let payloads = payloads.filter(|payload| !is_exclusive_batch(payload));
        // The real batch reports what does not decode.
        for commands in payloads.filter_map(|payload| BatchReader::new(payload).ok()) {
            let header = (commands.at(), commands.batch_context());
            let parts = commands.map_while(Result::ok).flat_map(parts);
            runs.extend(parts.map(|part| (header, part)));
        }
        // The lower bound limits the slow reads that it takes to start prefetching again.
        self.credit = (-CREDIT_MAX).max(self.credit - runs.len() as i64);

        let threads = runs.len().min(THREADS_MAX);
        let runs = Arc::new(Mutex::new(runs));
        let prefetch = state.prefetch();
        let (shard, slots, clock) = (state.id(), state.slots(), state.clock());

        // Each thread takes dry runs from the shared list until it is empty.
        let mut running = JoinSet::new();
        for _ in 0..threads {
            // The semaphore is never closed. The threads so far may finish all runs during the
            // wait.
            let permit = THREADS.acquire().await;
            if runs.lock().is_empty() {
                break;
            }

            let runs = runs.clone();
            let prefetch = prefetch.clone();
            let subscribers = subscribers.clone();
            running.spawn_blocking(move || {
                let before = slow_reads();
                // The order does not matter: each dry run starts from the same state and clock, and
                // sees no writes of the others.
                for ((at, batch_context), command) in std::iter::from_fn(|| runs.lock().pop()) {
                    let mut clock = clock;
                    let mut context = ApplyContext::new(shard, slots, at, &mut clock)
                        .with_batch_context(batch_context)
                        .without_deliveries();
                    let run = |batch: &mut ShardBatch<'_>| {
                        let effect = apply(batch, &mut context, command).side_effect;
                        // The real batch also reads which watchers may see a new message. The
                        // pushes are dropped here.
                        if let Some(SideEffect::Stored {
                            conversation,
                            seq,
                            message,
                        }) = effect
                        {
                            let stored = (conversation, seq, message);
                            subscribers.add_live_messages(batch, &stored, &mut Vec::new());
                        }
                    };

                    // The real batch meets the same failure, and reports it.
                    let _ = contain(|| prefetch.dry_run(run));
                }
                drop(permit);
                slow_reads() - before
            });
        }

        while let Some(reads) = running.join_next().await {
            self.count_slow_reads(reads.unwrap_or(0));
        }
    }
}

/// Divides a command about many users or conversations, so that several threads fetch for it.
/// The parts are only for dry runs, so they must read the same records but need not write the same.
fn parts(command: Command) -> Vec<Command> {
    match command {
        Command::Deliver(mut all) => {
            let leaving = std::mem::take(&mut all.leaving);
            let users = std::mem::take(&mut all.users).into_iter();
            Vec::from_iter(users.map(|user| {
                Command::Deliver(Deliver {
                    leaving: Vec::from_iter(leaving.contains(&user).then(|| user.clone())),
                    users: vec![user],
                    ..all.clone()
                })
            }))
        }
        Command::DeliverRun(mut all) => {
            let users = std::mem::take(&mut all.users).into_iter();
            let one = |user| DeliverRun {
                users: vec![user],
                ..all.clone()
            };
            users.map(one).map(Command::DeliverRun).collect()
        }
        Command::AdvanceOutbox(all) => {
            let one = |item| Command::AdvanceOutbox(AdvanceOutbox { items: vec![item] });
            all.items.into_iter().map(one).collect()
        }
        Command::NotifyMembers(mut all) => {
            let users = std::mem::take(&mut all.users).into_iter();
            let one = |user| NotifyMembers {
                users: vec![user],
                ..all.clone()
            };
            users.map(one).map(Command::NotifyMembers).collect()
        }
        Command::Numbered(Numbered { attempt, command }) => {
            let parts = parts(*command).into_iter().map(Box::new);
            Vec::from_iter(parts.map(|command| Command::Numbered(Numbered { attempt, command })))
        }
        // One step replays many entries of a standby's source, which one thread would run twice.
        Command::RunRoleStep(_) => Vec::new(),
        command => vec![command],
    }
}
