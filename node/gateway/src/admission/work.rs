//! Prices the calls of a user by the work that they cause, and limits how many run at a time.
//!
//! A rate of calls cannot tell a search in 6,000 conversations from a read position. So each call
//! has a [`Meter`], which adds up estimated processor time: for the fields of its request, and for
//! each query, each record that it reads and each byte of its answer. Only a call that scans a cache
//! or an index must add a price itself. The prices are fixed, so a slow cluster makes nothing more
//! expensive, except a search in the index.
//!
//! Each user earns processor time at a fixed rate. A user who has spent more is in debt, and cannot
//! search. Other reads continue until the debt is as large as the burst. Small writes never depend
//! on the debt.
//!
//! The *burst* is the time that a user can save up: the earnings of `BURST_SECONDS`. A *turn* is
//! the right to run one read. The meter is local to the call's task, so handlers add prices without
//! passing it around.
//!
//! Owner of the state: the rate limiter has the debts; [`Turns`] has the users with running reads.
//!
//! Prices are estimates, and size-based ones round down to whole KiB. A call pays at its end, so
//! one call can take a user far into debt. `prepay` checks the debt before expensive work, also in
//! a write.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_config::rate_limits::{BURST_SECONDS, Rate, RateLimitKey};
use carillon_core::UserId;
use carillon_proto::methods::Method;
use carillon_proto::{USER_METADATA_KEY, v1};
use carillon_routing::query::QueryWork;
use carillon_search::text_of;
use hashbrown::HashMap;
use http::HeaderMap;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::admission::Admission;
use crate::admission::rate_limiter::RateLimiter;

/// The price of a query to a shard.
const QUERY_PRICE: Duration = Duration::from_micros(50);
/// The price of a record that a shard reads.
const RECORD_PRICE: Duration = Duration::from_micros(1);
/// The price of 1 KiB of an answer.
const ANSWER_KIB_PRICE: Duration = Duration::from_micros(20);
/// The price of 1 KiB of a request, beyond the size of the largest message.
pub(crate) const REQUEST_KIB_PRICE: Duration = Duration::from_micros(12);
/// The price of decoding a field of a request.
pub(crate) const FIELD_PRICE: Duration = Duration::from_nanos(500);
/// The price of converting a value of a request from JSON.
pub(crate) const JSON_VALUE_PRICE: Duration = Duration::from_micros(1);
/// The price of converting 1 KiB from or to JSON.
pub(crate) const JSON_KIB_PRICE: Duration = Duration::from_micros(20);
/// The price of a conversation that a search must look at.
pub(crate) const CONVERSATION_PRICE: Duration = Duration::from_micros(10);
/// The price of a seek in a list of the name index.
pub(crate) const SEEK_PRICE: Duration = Duration::from_micros(4);
/// The price of a result of `SearchProfiles`. It is above the cost, so that listing all users by
/// their initials is slow.
pub(crate) const FOUND_PROFILE_PRICE: Duration = Duration::from_millis(1);
/// The price of a row of a conversation list. Each page scans all rows of its user.
pub(crate) const ROW_PRICE: Duration = Duration::from_nanos(500);
/// The price of adding, removing or banning a member, on all replicas.
pub(crate) const MEMBER_PRICE: Duration = Duration::from_micros(20);
/// The price of indexing 1 KiB of text, from the speed of the index in
/// docs/internals/measured-operations.md.
const INDEXED_KIB_PRICE: Duration = Duration::from_micros(300);
/// Size of the text of a message that is indexed for free, in bytes. The rate limits bound its sum.
pub(crate) const INDEXED_BYTES_FREE: usize = 2 << 10;
/// The price of filtering 1 KiB of a request. It is that of text that is not ASCII.
const FILTERED_KIB_PRICE: Duration = Duration::from_micros(100);
/// Size of a request that is filtered for free, in bytes. The rate limits bound its sum.
pub(crate) const FILTERED_BYTES_FREE: usize = 2 << 10;
/// The price of setting a push target: up to five commands on all replicas, and a job that releases
/// the previous token.
pub(crate) const PUSH_TARGET_PRICE: Duration = Duration::from_millis(5);
/// The price of a report, which copies up to 20 messages with their edits on all replicas.
pub(crate) const REPORT_PRICE: Duration = Duration::from_millis(10);
/// The price of each file of a message but the first: four commands on all replicas.
const FILE_PRICE: Duration = Duration::from_millis(2);
/// The price of reading the original of a forwarded message, beside that of its query.
pub(crate) const ORIGINAL_PRICE: Duration = Duration::from_millis(1);
/// The price of opening a stream.
pub(crate) const STREAM_PRICE: Duration = Duration::from_millis(2);
/// The highest price of the time that one search takes, which may include an election.
const SEARCH_TIME_PRICE_MAX: Duration = Duration::from_secs(1);
/// Maximum number of reads of a user that run at a time; further ones wait. Each may hold a page.
const READS_CONCURRENT_MAX: usize = 16;
/// Maximum number of searches of a user that run at a time.
const SEARCHES_CONCURRENT_MAX: usize = 1;
/// The limit is in milliseconds, but its bucket counts microseconds, so that small prices add up.
const MICROS_PER_MS: u32 = 1_000;
/// Number of entries of [`Turns`] from which unused ones are evicted.
const TURNS_SWEEP_MIN: usize = 1_024;

tokio::task_local! {
    /// The meter of the call that this task runs.
    static METER: Meter;
}

/// The kinds of calls that take turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Read,
    Search,
}

type TurnKey = (Arc<[u8]>, Kind);

/// Limits the concurrent reads of each user. A turn is a permit of the user's semaphore.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<TurnKey, Weak<Semaphore>>>);

impl Turns {
    fn of(&self, key: TurnKey, turns_max: usize) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        if let Some(turns) = all.get(&key).and_then(Weak::upgrade) {
            return turns;
        }
        // Evicting only at powers of two spreads the cost of the scan over many insertions.
        if all.len() >= TURNS_SWEEP_MIN && all.len().is_power_of_two() {
            all.retain(|_, turns| turns.strong_count() > 0);
        }
        let turns = Arc::new(Semaphore::new(turns_max));
        all.insert(key, Arc::downgrade(&turns));
        turns
    }
}

/// The work of one call. It is charged when the call ends, also if the client cancels it.
pub(crate) struct Meter {
    admission: Arc<Admission>,
    user: Arc<[u8]>,
    /// The processor time that the user earns, in milliseconds.
    rate: Rate,
    used: Cell<Duration>,
    /// Since when the call waits for the search index.
    searches_since: Cell<Option<Instant>>,
    turn: RefCell<Option<OwnedSemaphorePermit>>,
}

impl Admission {
    /// The meter for a call with these headers; `None` if the caller has no limit.
    pub(crate) fn meter(self: &Arc<Self>, caller: &Caller, headers: &HeaderMap) -> Option<Meter> {
        let user = match caller {
            Caller::User(token) => token.user_id.as_bytes(),
            // Other callers, such as an application backend, name the user for whom they act.
            _ => headers.get(USER_METADATA_KEY)?.as_bytes(),
        };
        self.meter_of(caller, user)
    }

    /// Charges the indexing of a checked content to its sender, unless their messages have no limit.
    ///
    /// # Errors
    /// The same as [`Meter::prepay`].
    pub(crate) fn pay_indexing(
        self: &Arc<Self>,
        caller: &Caller,
        user: &UserId,
        content: &[u8],
    ) -> Result<(), Failure> {
        let (limits, user) = (&self.limits.rate_limits, user.as_bytes());
        if limits.rate(RateLimitKey::Send, caller, user).is_some()
            && let Some(meter) = self.meter_of(caller, user)
        {
            meter.prepay(indexing_price(content))?;
        }
        Ok(())
    }

    /// Charges the files of a content to its sender, unless their messages have no limit.
    ///
    /// # Errors
    /// The same as [`Meter::prepay`].
    pub(crate) fn pay_files(
        self: &Arc<Self>,
        caller: &Caller,
        user: &UserId,
        files: usize,
    ) -> Result<(), Failure> {
        let (limits, user) = (&self.limits.rate_limits, user.as_bytes());
        if limits.rate(RateLimitKey::Send, caller, user).is_some()
            && let Some(meter) = self.meter_of(caller, user)
        {
            meter.prepay(price(FILE_PRICE, files.saturating_sub(1)))?;
        }
        Ok(())
    }

    /// Charges the filtering of a request of this size to its user.
    ///
    /// # Errors
    /// The same as [`Meter::prepay`].
    pub(crate) fn pay_filtering(
        self: &Arc<Self>,
        caller: &Caller,
        user: &UserId,
        bytes: usize,
    ) -> Result<(), Failure> {
        let kib = bytes.saturating_sub(FILTERED_BYTES_FREE) >> 10;
        if kib > 0
            && let Some(meter) = self.meter_of(caller, user.as_bytes())
        {
            meter.prepay(price(FILTERED_KIB_PRICE, kib))?;
        }
        Ok(())
    }

    /// Runs the work of a frame, and charges its queries to the user like those of a call.
    pub(crate) async fn metered<F: Future>(
        self: &Arc<Self>,
        caller: &Caller,
        user: &UserId,
        work: F,
    ) -> F::Output {
        match self.meter_of(caller, user.as_bytes()) {
            Some(meter) => METER.scope(meter, work).await,
            None => work.await,
        }
    }

    fn meter_of(self: &Arc<Self>, caller: &Caller, user: &[u8]) -> Option<Meter> {
        let limits = &self.limits.rate_limits;
        Some(Meter {
            rate: limits.rate(RateLimitKey::Work, caller, user)?,
            admission: self.clone(),
            user: user.into(),
            used: Cell::default(),
            searches_since: Cell::default(),
            turn: RefCell::default(),
        })
    }
}

impl Meter {
    /// Charges work before it is done. Work of less than a millisecond is never rejected.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the user's debt is too large. Then nothing is charged.
    pub fn prepay(&self, price: Duration) -> Result<(), Failure> {
        if price.as_millis() == 0 {
            self.add(price);
            return Ok(());
        }
        // Expensive work is allowed the same debt as a read.
        self.check(Kind::Read)?;
        self.charge(price);
        Ok(())
    }

    /// Adds work, which is charged when the meter is dropped.
    pub fn add(&self, price: Duration) {
        self.used.set(self.used.get() + price);
    }

    /// Runs a call. A read first waits for its turn.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the user's debt is too large, or the turn does not come in time.
    pub async fn run<F: Future>(self, method: &Method, call: F) -> Result<F::Output, Failure> {
        if method.is_read() {
            let (kind, limit, max) = if method.name().starts_with("Search") {
                (
                    Kind::Search,
                    "searches_concurrent_max",
                    SEARCHES_CONCURRENT_MAX,
                )
            } else {
                (Kind::Read, "reads_concurrent_max", READS_CONCURRENT_MAX)
            };
            let turn = self.admission.turns.of((self.user.clone(), kind), max);
            let turn = tokio::time::timeout(self.admission.limits.op_timeout, turn.acquire_owned());
            let Ok(Ok(turn)) = turn.await else {
                // The error has the limit and the actual value. That is not counted, so this and
                // `check` report the smallest value above the limit.
                return Err(Failure::rate_limited(limit, max as u64, max as u64 + 1));
            };
            // Check only after the wait: the calls that had the turn before have paid by now.
            self.check(kind)?;
            self.turn.replace(Some(turn));
        }
        Ok(METER.scope(self, call).await)
    }

    /// Rejects a call of this kind if the user's debt is too large for it.
    fn check(&self, kind: Kind) -> Result<(), Failure> {
        // The debt that is tolerated, as the time in which it is paid. Charging zero reads the
        // debt.
        let credit = match kind {
            Kind::Search => Duration::ZERO,
            Kind::Read => Duration::from_secs(BURST_SECONDS.into()),
        };
        let wait = self.charge(Duration::ZERO).saturating_sub(credit);
        if wait.is_zero() {
            return Ok(());
        }
        let max = u64::from(self.rate.per_second);
        Err(Failure::rate_limited(RateLimitKey::Work.limit(), max, max + 1).after(wait))
    }

    /// Charges a price now. Returns the time in which the user's debt is paid.
    fn charge(&self, price: Duration) -> Duration {
        charge(&self.admission.rate_limiter, &self.user, self.rate, price)
    }
}

/// Charges a price to a limit in milliseconds. Returns the time in which the user's debt is paid.
fn charge(limiter: &RateLimiter, user: &[u8], rate: Rate, price: Duration) -> Duration {
    let rate = Rate::of(rate.per_second.saturating_mul(MICROS_PER_MS));
    let micros = u64::try_from(price.as_micros()).unwrap_or(u64::MAX);
    limiter.charge(RateLimitKey::Work, rate, user, micros, Instant::now())
}

impl Drop for Meter {
    fn drop(&mut self) {
        let searched = self.searches_since.get().map(|since| since.elapsed());
        let price = self.used.get() + searched.unwrap_or_default().min(SEARCH_TIME_PRICE_MAX);
        if !price.is_zero() {
            self.charge(price);
        }
    }
}

/// Uses the meter of the current call, if it has one.
fn with_meter(change: impl FnOnce(&Meter)) {
    // Tasks without a meter work for callers without a limit, or for the node.
    let _ = METER.try_with(change);
}

/// The price of a number of items.
pub(crate) fn price(each: Duration, items: usize) -> Duration {
    each.saturating_mul(u32::try_from(items).unwrap_or(u32::MAX))
}

/// The price of indexing a checked content. Thumbnails and encrypted data are not indexed.
fn indexing_price(content: &[u8]) -> Duration {
    let text_bytes = v1::Content::decode(content).map_or(0, |content| text_of(&content).len());
    price(
        INDEXED_KIB_PRICE,
        text_bytes.saturating_sub(INDEXED_BYTES_FREE) >> 10,
    )
}

fn query_price(work: QueryWork) -> Duration {
    let records = usize::try_from(work.records_read).unwrap_or(usize::MAX);
    QUERY_PRICE + price(RECORD_PRICE, records) + price(ANSWER_KIB_PRICE, work.answer_bytes >> 10)
}

/// Adds work to the current call.
pub(crate) fn add(price: Duration) {
    with_meter(|meter| meter.add(price));
}

/// Charges work of the current call before it is done.
///
/// # Errors
/// The same as [`Meter::prepay`].
pub(crate) fn prepay(price: Duration) -> Result<(), Failure> {
    METER
        .try_with(|meter| meter.prepay(price))
        .unwrap_or(Ok(()))
}

/// Adds a query and its answer to the current call.
pub(crate) fn add_query(work: QueryWork) {
    with_meter(|meter| meter.add(query_price(work)));
}

/// Adds the remaining time of the current call: only time tells what a search in the index costs.
pub(crate) fn add_search_time() {
    with_meter(|meter| meter.searches_since.set(Some(Instant::now())));
}

/// Lets the user's next read run, because the current call only waits from now on.
pub(crate) fn end_turn() {
    with_meter(|meter| drop(meter.turn.take()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_config::rate_limits::RateLimits;

    #[tokio::test(start_paused = true)]
    async fn prices_below_a_millisecond_add_up() {
        let limiter = RateLimiter::new(RateLimits::default());
        let pay = |price| charge(&limiter, b"eve", Rate::of(100), price);
        let debts: Vec<_> = (0..2_200)
            .map(|_| pay(Duration::from_micros(500)))
            .collect();
        assert_eq!(debts[1_999], Duration::ZERO);
        assert_eq!(debts[2_199], Duration::from_secs(1));
    }

    #[test]
    fn only_long_texts_have_a_price_for_indexing() {
        let of = |content: v1::Content| indexing_price(&content.encode_to_vec());
        assert_eq!(of(v1::Content::plain("x".repeat(3_000))), Duration::ZERO);
        assert!(of(v1::Content::plain("字".repeat(21_000))) > Duration::from_millis(15));
        let attributes = [("data".to_owned(), "x".repeat(60_000))].into();
        let not_text = v1::Content {
            attributes,
            ..Default::default()
        };
        assert_eq!(of(not_text), Duration::ZERO);
    }

    #[test]
    fn small_answer_is_expensive_when_it_has_read_many_records() {
        let work = QueryWork {
            answer_bytes: 0,
            records_read: 77_000,
        };
        assert!(query_price(work) > Duration::from_millis(50));
    }
}
