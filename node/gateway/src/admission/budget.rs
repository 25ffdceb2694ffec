//! What each caller holds on this node: calls, streams, and bytes of requests, responses and queued
//! frames.
//!
//! A user has one budget on all connections. An application backend has one on each connection. So
//! the users behind a proxy share nothing, and a full budget hurts only its holder.
//!
//! This keeps one caller from filling the node's memory, for example by not reading responses. The
//! guard in front of the services takes a [`Permit`] for each call, and each buffer holds a
//! [`Charge`]. Dropping them returns their part of the budget.
//!
//! Owner of the state: striped locks find a holder's budget, which exists while a [`Permit`] refers
//! to it. Its counters are atomics.
//!
//! Invariant: the first [`UNCHARGED_BYTES`] of each request, response and queue are free, so small
//! calls succeed with a full budget. The number of calls limits their sum.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use carillon_api::error::Failure;
use carillon_api::limits::CONTENT_BYTES_MAX;
use carillon_ports::connections::CallInFlight;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::admission::limits::Limits;

/// Size up to which a request, a response or a queue is not charged: a message of any size fits.
/// The further 8 KiB are for the fields around its content.
pub(crate) const UNCHARGED_BYTES: usize = CONTENT_BYTES_MAX + (8 << 10);
/// Maximum number of charged bytes on one connection of an application backend or operator.
const CONNECTION_BYTES_MAX: usize = 64 << 20;
/// Maximum number of calls of a user in flight, until their responses are written.
const CALLS_PER_USER_MAX: usize = 256;
/// Number of streams that a user may have beyond `streams_per_user_max`: those that wait for their
/// hello, and replaced ones that are not closed yet.
const STREAMS_SPARE: usize = 4;
/// Maximum number of anonymous health checks and web requests over HTTP/2 in flight, besides one on
/// each connection.
const ANONYMOUS_CALLS_MAX: usize = 1_024;
/// Number of locks over which holders are spread.
const STRIPES: usize = 64;

/// The holder of a budget.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Holder {
    /// A user, by id.
    User(Arc<[u8]>),
    /// A connection, by id.
    Connection(usize),
}

/// The limits that apply to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// A unary call of a user.
    Call,
    /// A stream of a user.
    Stream,
    /// A call or stream of an application backend or an operator. Only its bytes are limited.
    Trusted,
}

type Stripe = Mutex<HashMap<Holder, Weak<Budget>>>;

/// The budgets of all callers.
pub(crate) struct Budgets {
    streams_per_user_max: usize,
    user_bytes_max: usize,
    hasher: RandomState,
    stripes: Box<[Stripe]>,
    anonymous_calls: Arc<Semaphore>,
}

/// What one holder has.
struct Budget {
    budgets: Arc<Budgets>,
    holder: Holder,
    calls: AtomicUsize,
    streams: AtomicUsize,
    bytes: AtomicUsize,
}

impl Budgets {
    pub fn new(limits: &Limits) -> Arc<Self> {
        Arc::new(Self {
            streams_per_user_max: limits.streams_per_user_max,
            user_bytes_max: limits.user_bytes_max,
            hasher: RandomState::new(),
            stripes: (0..STRIPES).map(|_| Stripe::default()).collect(),
            anonymous_calls: Arc::new(Semaphore::new(ANONYMOUS_CALLS_MAX)),
        })
    }

    /// Admits a call or stream. It keeps its connection in use through `call`.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the user has too many.
    pub fn admit(
        self: &Arc<Self>,
        holder: Holder,
        class: Class,
        call: Option<CallInFlight>,
    ) -> Result<Arc<Permit>, Failure> {
        let budget = self.budget(holder);
        // Count first and check afterwards, so that concurrent calls cannot pass the limit
        // together. A rejection drops the permit, which takes the count back.
        let others = budget
            .counter(class)
            .map_or(0, |counter| counter.fetch_add(1, Ordering::Relaxed));
        let permit = Permit {
            place: Place::Budget(budget, class),
            request_bytes: AtomicUsize::new(0),
            call,
        };
        let (limit, max, spare) = match class {
            Class::Call => ("calls_per_user_max", CALLS_PER_USER_MAX, 0),
            Class::Stream => (
                "streams_per_user_max",
                self.streams_per_user_max,
                STREAMS_SPARE,
            ),
            Class::Trusted => return Ok(Arc::new(permit)),
        };
        if others < max.saturating_add(spare) {
            Ok(Arc::new(permit))
        } else {
            Err(Failure::rate_limited(limit, max as u64, others as u64 + 1))
        }
    }

    /// Admits an anonymous call. Only calls that `may_last` are limited; the others are answered at
    /// once. One call on each connection is always admitted, so that probes cannot be starved.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the node has too many.
    pub fn admit_anonymous(
        &self,
        call: Option<CallInFlight>,
        may_last: bool,
    ) -> Result<Arc<Permit>, Failure> {
        let is_limited = may_last && call.as_ref().is_some_and(|call| !call.is_first());
        let shared = is_limited.then(|| self.anonymous_calls.clone().try_acquire_owned());
        let shared = shared.transpose().map_err(|_| {
            let max = ANONYMOUS_CALLS_MAX as u64;
            Failure::rate_limited("anonymous_calls_max", max, max + 1)
        })?;
        Ok(Arc::new(Permit {
            place: Place::Anonymous { _shared: shared },
            request_bytes: AtomicUsize::new(0),
            call,
        }))
    }

    fn stripe(&self, holder: &Holder) -> &Stripe {
        &self.stripes[(self.hasher.hash_one(holder) % STRIPES as u64) as usize]
    }

    fn budget(self: &Arc<Self>, holder: Holder) -> Arc<Budget> {
        let mut stripe = self.stripe(&holder).lock();
        if let Some(budget) = stripe.get(&holder).and_then(Weak::upgrade) {
            return budget;
        }
        let budget = Arc::new(Budget {
            budgets: self.clone(),
            holder: holder.clone(),
            calls: AtomicUsize::new(0),
            streams: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        });
        stripe.insert(holder, Arc::downgrade(&budget));
        budget
    }
}

impl Budget {
    fn counter(&self, class: Class) -> Option<&AtomicUsize> {
        match class {
            Class::Call => Some(&self.calls),
            Class::Stream => Some(&self.streams),
            Class::Trusted => None,
        }
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        let mut stripe = self.budgets.stripe(&self.holder).lock();
        // The holder may have a new budget by now.
        let current = stripe.get(&self.holder);
        if current.is_some_and(|budget| budget.strong_count() == 0) {
            stripe.remove(&self.holder);
        }
    }
}

/// Where a call counts.
enum Place {
    Budget(Arc<Budget>, Class),
    /// Anonymous callers send and get only small bodies.
    Anonymous {
        _shared: Option<OwnedSemaphorePermit>,
    },
}

/// An admitted call or stream. It counts until the last part of its response has left the node's
/// memory.
pub(crate) struct Permit {
    place: Place,
    /// Size of the request so far, in bytes.
    request_bytes: AtomicUsize,
    call: Option<CallInFlight>,
}

impl Permit {
    /// Whether this is a stream that counts for its user.
    pub fn is_stream_of_user(&self) -> bool {
        matches!(self.place, Place::Budget(_, Class::Stream))
    }

    /// Gives the call's connection read credit for a part of a successful response.
    /// Frames that no rate limit counts use up that credit, and a connection without it is not
    /// read. A part is the one message of a response, or one message of a stream.
    pub fn earn_credit(&self, bytes: usize, is_first_part: bool) {
        if let Some(call) = &self.call {
            call.earn_credit(bytes, is_first_part);
        }
    }

    /// Charges further bytes of the request, until the call ends.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when they do not fit into the budget.
    pub fn charge_request(&self, bytes: usize) -> Result<(), Failure> {
        // The bytes stay charged also after an error. Dropping the permit returns them.
        let before = self.request_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.resize(before, before + bytes)
    }

    /// Changes the charge for one buffer, also if that exceeds the budget.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED if the buffer has grown, and the budget is exceeded now.
    fn resize(&self, from_bytes: usize, to_bytes: usize) -> Result<(), Failure> {
        let [from, to] = [from_bytes, to_bytes].map(|bytes| bytes.saturating_sub(UNCHARGED_BYTES));
        let Place::Budget(budget, class) = &self.place else {
            return Ok(());
        };
        if to < from {
            budget.bytes.fetch_sub(from - to, Ordering::Relaxed);
        }
        if to <= from {
            return Ok(());
        }
        let total = budget.bytes.fetch_add(to - from, Ordering::Relaxed) + (to - from);
        let (limit, max) = match class {
            Class::Call | Class::Stream => ("user_bytes_max", budget.budgets.user_bytes_max),
            Class::Trusted => ("connection_bytes_max", CONNECTION_BYTES_MAX),
        };
        if total <= max {
            Ok(())
        } else {
            Err(Failure::rate_limited(limit, max as u64, total as u64))
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        // Shrinking cannot fail.
        let _ = self.resize(self.request_bytes.load(Ordering::Relaxed), 0);
        if let Place::Budget(budget, class) = &self.place
            && let Some(counter) = budget.counter(*class)
        {
            counter.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// The bytes of one buffer in its caller's budget; dropping it returns them.
pub(crate) struct Charge {
    permit: Arc<Permit>,
    bytes: usize,
}

impl std::fmt::Debug for Charge {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Charge({})", self.bytes)
    }
}

impl Charge {
    /// The charge of an empty buffer.
    pub fn new(permit: Arc<Permit>) -> Self {
        Self { permit, bytes: 0 }
    }

    /// Charges the new size of the buffer.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when it does not fit into the budget. The charge is then unchanged.
    pub fn try_resize(&mut self, bytes: usize) -> Result<(), Failure> {
        let before = std::mem::replace(&mut self.bytes, bytes);
        let resized = self.permit.resize(before, bytes);
        resized.inspect_err(|_| self.resize(before))
    }

    /// Charges the new size of the buffer, also if that exceeds the budget.
    pub fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        // Later charges fail instead.
        let _ = self.permit.resize(before, bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budgets() -> Arc<Budgets> {
        Budgets::new(&Limits {
            user_bytes_max: 1_000,
            ..Limits::default()
        })
    }

    fn user(id: &str) -> Holder {
        Holder::User(id.as_bytes().into())
    }

    #[test]
    fn full_budget_rejects_only_large_buffers_of_its_holder() {
        let budgets = budgets();
        let charge = |id| Charge::new(budgets.admit(user(id), Class::Call, None).expect("a call"));
        let (mut first, mut second) = (charge("eve"), charge("eve"));
        first.try_resize(UNCHARGED_BYTES + 1_000).expect("fits");
        let failure = second.try_resize(UNCHARGED_BYTES + 1).expect_err("full");
        assert_eq!(failure.metadata[0].1, "user_bytes_max");
        second.try_resize(UNCHARGED_BYTES).expect("small");
        let other = charge("ann").try_resize(UNCHARGED_BYTES + 1_000);
        other.expect("another budget");
        drop(first);
        second.try_resize(UNCHARGED_BYTES + 1_000).expect("fits");
        drop(second);
        assert!(
            budgets
                .stripes
                .iter()
                .all(|stripe| stripe.lock().is_empty())
        );
    }

    #[test]
    fn calls_and_streams_of_a_user_are_limited() {
        let budgets = budgets();
        for (class, max) in [
            (Class::Call, 256),
            (Class::Stream, 24),
            (Class::Trusted, 999),
        ] {
            let admit = |_| budgets.admit(user("eve"), class, None).ok();
            let mut admitted: Vec<_> = (0..999).filter_map(admit).collect();
            assert_eq!(admitted.len(), max);
            admitted.pop();
            assert!(admit(0).is_some());
        }
    }
}
