//! Prices the calls of a user by the work that they cause, and limits how many run at a time.
//!
//! A rate of calls cannot tell a search in 6,000 conversations from a read position. So each call
//! has a [`Meter`], which adds up estimated processor time: for the fields of its request, and for
//! each query and each byte of its answers. Only a call that scans more than it returns must add a
//! price itself. The prices are fixed, so a slow cluster makes nothing more expensive, except a
//! search in the index.
//!
//! A user who is in debt cannot search. Other reads continue until the debt is as large as the
//! burst. Small writes never depend on it.
//!
//! Owner of the state: the rate limiter has the debts; [`Turns`] has the users with running reads.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};
use std::time::Duration;

use carillon_auth::caller::Caller;
use carillon_proto::USER_METADATA_KEY;
use carillon_proto::methods::Method;
use hashbrown::HashMap;
use http::HeaderMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::Gateway;
use carillon_base::error::Failure;
use carillon_config::rate_limits::{BURST_SECONDS, Rate, RateLimitKey};

/// The price of a query to a shard.
const QUERY_PRICE: Duration = Duration::from_micros(50);
/// The price of 1 KiB of an answer.
const ANSWER_KIB_PRICE: Duration = Duration::from_micros(20);
/// The price of 1 KiB of a request. A message of any size stays below a millisecond.
pub(super) const REQUEST_KIB_PRICE: Duration = Duration::from_micros(12);
/// The price of decoding a field of a request.
pub(super) const FIELD_PRICE: Duration = Duration::from_nanos(500);
/// The price of converting a value of a request from JSON.
pub(super) const JSON_VALUE_PRICE: Duration = Duration::from_micros(1);
/// The price of converting 1 KiB from or to JSON.
pub(super) const JSON_KIB_PRICE: Duration = Duration::from_micros(20);
/// The price of a conversation that a search must look at.
pub(super) const CONVERSATION_PRICE: Duration = Duration::from_micros(10);
/// The price of a row of a conversation list. Each page scans all rows of its user.
pub(super) const ROW_PRICE: Duration = Duration::from_nanos(500);
/// The price of opening a stream.
pub(super) const STREAM_PRICE: Duration = Duration::from_millis(2);
/// The highest price of the time that one search takes, which may include an election.
const SEARCH_TIME_PRICE_MAX: Duration = Duration::from_secs(1);
/// Maximum number of reads of a user that run at a time; further ones wait. Each may hold a page.
const READS_CONCURRENT_MAX: usize = 16;
/// The same for searches.
const SEARCHES_CONCURRENT_MAX: usize = 1;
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

/// The turns of the users with running reads.
#[derive(Default)]
pub(super) struct Turns(Mutex<HashMap<TurnKey, Weak<Semaphore>>>);

impl Turns {
    fn of(&self, key: TurnKey, turns_max: usize) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        if let Some(turns) = all.get(&key).and_then(Weak::upgrade) {
            return turns;
        }
        if all.len() >= TURNS_SWEEP_MIN && all.len().is_power_of_two() {
            all.retain(|_, turns| turns.strong_count() > 0);
        }
        let turns = Arc::new(Semaphore::new(turns_max));
        all.insert(key, Arc::downgrade(&turns));
        turns
    }
}

/// The work of one call. It is charged when the call ends, also if the client cancels it.
pub(super) struct Meter {
    gateway: Arc<Gateway>,
    user: Arc<[u8]>,
    rate: Rate,
    used: Cell<Duration>,
    /// Since when the call waits for the search index.
    searches_since: Cell<Option<Instant>>,
    turn: RefCell<Option<OwnedSemaphorePermit>>,
}

impl Gateway {
    /// The meter for a call with these headers; `None` if the caller has no limit.
    pub(super) fn meter(self: &Arc<Self>, caller: &Caller, headers: &HeaderMap) -> Option<Meter> {
        let user = match caller {
            Caller::User(token) => token.user_id.as_bytes(),
            _ => headers.get(USER_METADATA_KEY)?.as_bytes(),
        };
        let limits = &self.limits.rate_limits;
        Some(Meter {
            rate: limits.rate(RateLimitKey::Work, caller, user)?,
            gateway: self.clone(),
            user: user.into(),
            used: Cell::default(),
            searches_since: Cell::default(),
            turn: RefCell::default(),
        })
    }
}

impl Meter {
    /// Charges work before it is done. Work of less than a millisecond is free.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the user's debt is too large. Then nothing is charged.
    pub fn prepay(&self, price: Duration) -> Result<(), Failure> {
        if price.as_millis() > 0 {
            self.check(Kind::Read)?;
            self.charge(price);
        }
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
            let (kind, limit, max) = match method.name().starts_with("Search") {
                true => (
                    Kind::Search,
                    "searches_concurrent_max",
                    SEARCHES_CONCURRENT_MAX,
                ),
                false => (Kind::Read, "reads_concurrent_max", READS_CONCURRENT_MAX),
            };
            let turn = self.gateway.turns.of((self.user.clone(), kind), max);
            let turn = tokio::time::timeout(self.gateway.limits.op_timeout, turn.acquire_owned());
            let Ok(Ok(turn)) = turn.await else {
                return Err(Failure::rate_limited(limit, max as u64, max as u64 + 1));
            };
            // The calls before this one have paid by now.
            self.check(kind)?;
            self.turn.replace(Some(turn));
        }
        Ok(METER.scope(self, call).await)
    }

    fn check(&self, kind: Kind) -> Result<(), Failure> {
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

    /// Returns the time in which the user's debt is paid.
    fn charge(&self, price: Duration) -> Duration {
        let ms = u64::try_from(price.as_millis()).unwrap_or(u64::MAX);
        let (limiter, now) = (&self.gateway.rate_limiter, Instant::now());
        limiter.charge(RateLimitKey::Work, self.rate, &self.user, ms, now)
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        let searched = self.searches_since.get().map(|since| since.elapsed());
        let price = self.used.get() + searched.unwrap_or_default().min(SEARCH_TIME_PRICE_MAX);
        if price.as_millis() > 0 {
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
pub(super) fn price(each: Duration, items: usize) -> Duration {
    each.saturating_mul(u32::try_from(items).unwrap_or(u32::MAX))
}

/// Adds work to the current call.
pub(super) fn add(price: Duration) {
    with_meter(|meter| meter.add(price));
}

/// Adds a query and its answer to the current call.
pub(super) fn add_query(answer: &impl prost::Message) {
    with_meter(|meter| {
        meter.add(QUERY_PRICE + price(ANSWER_KIB_PRICE, answer.encoded_len() >> 10));
    });
}

/// Adds the remaining time of the current call: only time tells what a search in the index costs.
pub(super) fn add_search_time() {
    with_meter(|meter| meter.searches_since.set(Some(Instant::now())));
}

/// Lets the user's next read run, because the current call only waits from now on.
pub(super) fn end_turn() {
    with_meter(|meter| drop(meter.turn.take()));
}
