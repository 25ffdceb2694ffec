//! Decides on a batch of pending notifications of one shard, records the attempts, and sends.
//!
//! A batch goes through four steps. It looks up the message and the active devices for each notification, and
//! decides which devices get it. It reserves a permit of the provider for each send. It stores the
//! attempts in the shard with one command. Then it encrypts and sends.
//!
//! A *pending notification* is the stored record of what a user's devices must still get about one
//! subject. Its *claim* keeps the worker from starting its job twice; if the claim is dropped with
//! the job undone, the job is found again. Its *share* is its part of the node's limits. A *permit*
//! is a place among a provider's requests in flight.
//!
//! Owner of the state: a task for each batch, and one for its sends. Invariants: nothing is sent
//! before the shard has accepted its attempt; no send waits for the provider of another one.
//!
//! A *target* is a device's push address. An *upstream* is a part of a provider with its own
//! connections and limits, such as APNs for one app. A *clear* is a send that removes an earlier
//! notification from the device.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::recent_errors::RecentError;
use carillon_clock as clock;
use carillon_core::UserId;
use carillon_core::command::BeginNotifications;
use carillon_core::notifications::decision::{Decision, Outgoing, Pending};
use carillon_proto::v1;
use carillon_routing::notifications::{Source, Unanswered};
use carillon_worker::{Claim, LocalReplica};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout_at};

use super::due::{Running, Share};
use super::lookups::{Active, Badges};
use super::payload::Names;
use super::{COMMAND_TIMEOUT, Notifications, RETRY_INTERVAL, ROUND_INTERVAL};
use super::{decisions, pace, payload};
use crate::{Permit, Wait};

/// Maximum time that a notification waits in memory for a busy provider.
const PERMIT_WAIT_MAX: Duration = Duration::from_millis(500);

/// A pending notification with its decision.
struct Item {
    claim: Claim,
    share: Share,
    pending: Pending,
    decision: Decision,
    /// What the conversation's shard has found.
    source: Option<v1::Notification>,
    /// One for each send of the decision, once they are reserved.
    permits: Vec<Permit>,
}

/// The items of a batch that have their permits, with what their command and their payloads need.
struct ReadyItems {
    items: Vec<Item>,
    command: BeginNotifications,
    senders: BTreeSet<UserId>,
    badges: Badges,
}

impl ReadyItems {
    /// Reads the store, so it may block.
    fn read(replica: &dyn LocalReplica, items: Vec<Item>) -> Self {
        let sending = items.iter().filter(|item| !item.permits.is_empty());
        let sending = sending.map(|item| &item.decision.step);
        let users = BTreeSet::from_iter(sending.clone().map(|step| &step.user));
        let senders = sending.filter_map(|step| step.candidate.as_ref()?.sender.clone());
        let steps = items
            .iter()
            .map(|item| item.decision.step.clone())
            .collect();
        Self {
            command: BeginNotifications { steps },
            senders: senders.collect(),
            badges: Badges::read(replica, &Vec::from_iter(users)),
            items,
        }
    }
}

/// A send whose attempt the shard has stored.
struct AcceptedSend {
    outgoing: Outgoing,
    permit: Permit,
    content: v1::Notification,
    /// Its entry for `ListRecentErrors`, without the result.
    entry: RecentError,
}

impl Notifications {
    /// Runs the jobs of pending notifications. Those that have their permits go ahead of the others.
    pub(super) async fn run_batch(
        self: Arc<Self>,
        replica: Arc<dyn LocalReplica>,
        due: Vec<(Running, Pending)>,
    ) {
        let (claims, all): (Vec<Running>, Vec<Pending>) = due.into_iter().unzip();
        let (sources, active) = tokio::join!(self.sources(&all), self.active_devices(&all));
        let worker = self.clone();
        let decide = move || worker.decide(claims, all, sources, active);

        // After a panic or at shutdown the items are dropped, here and below. Their jobs stay in
        // the shard.
        let mut waiting = spawn_blocking(decide).await.unwrap_or_default();

        // Items that get their permits begin at once. The others try again until the deadline.
        let deadline = Instant::now() + PERMIT_WAIT_MAX;
        let mut releases = self.context.providers.watch_releases();
        loop {
            let (worker, shard, may_wait) =
                (self.clone(), replica.clone(), Instant::now() < deadline);
            let reserve = move || {
                let ready = waiting.extract_if(.., |item| worker.reserve(item, may_wait));
                let ready = Vec::from_iter(ready);
                let ready = (!ready.is_empty()).then(|| ReadyItems::read(&*shard, ready));
                (ready, waiting)
            };
            let ready;
            (ready, waiting) = spawn_blocking(reserve).await.unwrap_or_default();
            if let Some(ready) = ready {
                tokio::spawn(self.clone().begin(replica.clone(), ready));
            }
            if waiting.is_empty() {
                return;
            }
            // Without this pause, each released permit would cause a log entry of its own.
            sleep(ROUND_INTERVAL).await;

            // After the deadline, the next round postpones all items that still get no permit.
            let _ = timeout_at(deadline, releases.changed()).await;
        }
    }

    /// Decides on each pending notification. The four lists have the same order.
    fn decide(
        &self,
        claims: Vec<Running>,
        all: Vec<Pending>,
        sources: Vec<Result<Option<Source>, Unanswered>>,
        active: Vec<Active>,
    ) -> Vec<Item> {
        let mut items = Vec::with_capacity(all.len());
        let answers = sources.into_iter().zip(active);
        for (((claim, share), pending), (found, active)) in claims.into_iter().zip(all).zip(answers)
        {
            let (decision, source) = match found {
                Ok(Some(Source {
                    candidate,
                    notification,
                })) => (
                    pending.decide(Some(candidate), &active, self.delays),
                    Some(notification),
                ),
                // There is no message to announce: the notification is a custom one, or at most
                // removes an earlier one.
                Ok(None) => (pending.decide(None, &active, self.delays), None),
                Err(Unanswered) => {
                    self.context.metrics.count_postponed("shard_unavailable");
                    let wait = postponement(&pending, Duration::ZERO);
                    (pending.postponed(clock::after(wait)), None)
                }
            };
            items.push(Item {
                claim,
                share,
                pending,
                decision,
                source,
                permits: Vec::new(),
            });
        }
        items
    }

    /// Takes the permits for the sends of an item, and postpones those that get none. Returns false
    /// and changes nothing if the item should wait instead.
    fn reserve(&self, item: &mut Item, may_wait: bool) -> bool {
        let (providers, priority) = (&self.context.providers, item.claim.job.due.priority);
        let mut results = Vec::new();
        for send in &item.decision.outgoing {
            results.push(providers.reserve(&send.user, &send.device, &send.target, priority));
        }
        let is_busy = |result: &Result<Permit, Wait>| {
            matches!(result, Err(Wait::TargetBusy | Wait::UpstreamBusy))
        };

        // Wait only if no send could begin, so that no permit lies unused. A busy provider may be
        // free within the deadline, unlike one that is down.
        if may_wait && results.iter().all(Result::is_err) && results.iter().any(is_busy) {
            return false;
        }

        // `postpone` visits the sends in the order of `results`, and keeps those that return
        // `None`.
        let mut results = results.into_iter();
        let (pending, permits) = (&item.pending, &mut item.permits);
        let mut postponed = Vec::new();
        item.decision.postpone(|send| {
            let (reason, wait) = match results.next()? {
                Ok(permit) => {
                    permits.push(permit);
                    return None;
                }
                Err(Wait::TargetBusy) => ("provider_busy", postponement(pending, Duration::ZERO)),
                // Other users' requests cause this wait, and may end soon. So the retry may come
                // early.
                Err(Wait::UpstreamBusy) => {
                    let wait = postponement(pending, Duration::ZERO);
                    let wait = self.early_retries.lock().shorten(wait, Instant::now());
                    ("provider_busy", wait)
                }
                Err(Wait::UpstreamDown(until)) => {
                    let wait_min = until.saturating_duration_since(Instant::now());
                    ("provider_unavailable", postponement(pending, wait_min))
                }
            };
            self.context.metrics.count_postponed(reason);
            postponed.push((send.device.clone(), reason));
            Some(clock::after(wait))
        });

        for (device, reason) in postponed {
            let entry = decisions::entry(&item.decision.step, &device);
            decisions::record(entry, reason, "the notification waits for its provider");
        }
        true
    }

    /// Stores the decisions, and sends what the shard accepts.
    async fn begin(self: Arc<Self>, replica: Arc<dyn LocalReplica>, ready: ReadyItems) {
        let ReadyItems {
            mut items,
            command,
            senders,
            mut badges,
        } = ready;

        // All items are of one shard, so the slot of any of them routes the command there.
        let Some(slot) = items.first().map(|item| item.claim.job.slot) else {
            return;
        };
        let ((), names) = tokio::join!(self.complete_badges(&mut badges), self.names(senders));

        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let reply = self
            .context
            .router
            .command_at(slot, &command, deadline)
            .await;
        let Ok(Ok(reply)) = reply else {
            let shard = replica.shard().0;
            tracing::debug!(shard, ?reply, "cannot begin notifications; will retry");

            // Frees the permits at once, but keeps the claims during the pause. That delays the
            // retry.
            for item in &mut items {
                item.permits.clear();
            }
            sleep(RETRY_INTERVAL).await;
            return;
        };

        spawn_blocking(move || {
            // The shard answers once for each send, in the order of the items and their sends.
            let mut answers = reply.accepted.into_iter();
            let (badges, mut accepted) = (badges.counts(), Vec::with_capacity(answers.len()));
            for item in items {
                let badge = badges.get(&item.decision.step.user).copied();
                let claim = take_accepted(item, &mut answers, badge, &names, &mut accepted);
                claim.finish(replica.reader());
            }
            let generation = self.context.cluster.meta().history_generation();
            // All are encrypted before the first request, so that the requests share packets.
            let sends = accepted
                .into_iter()
                .map(|send| self.clone().send(send, &generation));
            tokio::spawn(FuturesUnordered::from_iter(sends).collect::<()>());
        });
    }

    /// Encrypts, and returns the future that sends. Each payload needs a new key pair, which takes too
    /// long for the threads that serve clients.
    fn send(
        self: Arc<Self>,
        accepted: AcceptedSend,
        generation: &str,
    ) -> impl Future<Output = ()> + use<> {
        let AcceptedSend {
            outgoing,
            permit,
            content,
            entry,
        } = accepted;
        let request = Box::pin(permit.send(&content, generation));
        async move {
            let result = request.await;
            let address = &outgoing.target.destination.address;
            self.context.metrics.count_sent(address, result.outcome);
            if !outgoing.is_clear() {
                decisions::record_result(entry, address, &result);
            }
            self.reports.add(outgoing.report(result));
        }
    }
}

/// Moves the sends of an item to `accepted`. Takes one of `answers` for each: whether the shard
/// accepts it.
fn take_accepted(
    mut item: Item,
    answers: &mut impl Iterator<Item = bool>,
    badge: Option<u64>,
    names: &Names,
    accepted: &mut Vec<AcceptedSend>,
) -> Claim {
    decisions::record_skipped(&item.pending, &item.decision.step);
    if item.permits.is_empty() {
        return item.claim;
    }
    let (pending, step) = (&item.pending, &item.decision.step);
    let mut content = payload::content(&step.subject, item.source, pending.custom(), names);
    content.expires_at_ms = pending.urgent_until().map_or(0, |until| until.0);
    let content = payload::addressed(content, &step.user, &pending.settings, badge, step.at);
    for (outgoing, permit) in item.decision.outgoing.into_iter().zip(item.permits) {
        let entry = decisions::entry(step, &outgoing.device);
        if answers.next() == Some(true) {
            // When the share is dropped, it returns the reserved sends that were not counted here.
            item.share.sends += 1;
            accepted.push(AcceptedSend {
                outgoing,
                permit,
                content: content.clone(),
                entry,
            });
        } else {
            let message = "the user's state has changed since the decision";
            decisions::record(entry, "outdated", message);
        }
    }
    item.claim
}

/// The wait of a notification that cannot be sent within `wait_min`.
fn postponement(pending: &Pending, wait_min: Duration) -> Duration {
    // The wait grows with the age, because each postponement is a write. The random jitter spreads
    // the notifications of one outage.
    let age = super::between(pending.changed_at(), clock::now());
    pace::postponement(age, wait_min, rand::random())
}
