//! Rate limits of users, devices and conversations on this node, so that none of them uses up the
//! capacity. [`carillon_config::rate_limits`] has the configured values.
//!
//! Each limit is a token bucket: a number of requests per second, and a burst of ten seconds'
//! worth. Application backends have no limits, since they act for many users.
//!
//! A token is not always a request. For `work` it is a millisecond of estimated processor time, for
//! `frames` a frame of a stream, and for `storage` a byte. Storage has a burst of its own.
//!
//! Only stored messages count against a conversation's limit, so rejected senders do not use it up.
//! Messages in flight can exceed the remaining tokens; the bucket then goes below zero.
//!
//! Owner of the state: striped locks, each held for one lookup. Full buckets are evicted, so their
//! number is about that of the users with recent requests.

use std::time::Duration;

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_config::rate_limits::{Rate, RateLimitKey, RateLimits, method_key};
use carillon_core::ConversationId;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

const NANOS_PER_SECOND: u128 = 1_000_000_000;
/// Number of locks over which users are spread.
const STRIPES: usize = 64;
/// Number of buckets in a stripe from which full ones are evicted.
const BUCKETS_SWEEP_MIN: usize = 256;

/// A token bucket.
#[derive(Debug)]
pub(crate) struct Bucket {
    /// Below 0 if more was used than available.
    tokens: i64,
    counted_at: Instant,
    /// The rate of the last use.
    /// `per_second` is a divisor, and never 0: a limit of 0 means no limit, and gets no bucket.
    rate: Rate,
}

impl Bucket {
    pub fn full(rate: Rate, now: Instant) -> Self {
        Self {
            tokens: rate.burst.into(),
            counted_at: now,
            rate,
        }
    }

    /// The number of new tokens since the last count.
    fn earned(&self, now: Instant) -> u128 {
        let since = now.saturating_duration_since(self.counted_at);
        since.as_nanos() * u128::from(self.rate.per_second) / NANOS_PER_SECOND
    }

    /// Whether the bucket is the same as a new one.
    fn is_full(&self, now: Instant) -> bool {
        let earned = i64::try_from(self.earned(now)).unwrap_or(i64::MAX);
        self.tokens.saturating_add(earned) >= self.rate.burst.into()
    }

    /// Adds the tokens that were earned since the last count.
    fn fill(&mut self, rate: Rate, now: Instant) {
        self.rate = rate;
        let earned = self.earned(now);
        if earned > 0 {
            // The unused fraction of the time counts for the next token, however often the bucket
            // is read.
            let counted = (earned * NANOS_PER_SECOND).div_ceil(rate.per_second.into());
            self.counted_at += Duration::from_nanos(u64::try_from(counted).unwrap_or(u64::MAX));
            let earned = i64::try_from(earned).unwrap_or(i64::MAX);
            self.tokens = self.tokens.saturating_add(earned).min(rate.burst.into());
        }
    }

    /// Uses a token. Returns false if there is none.
    pub fn acquire(&mut self, rate: Rate, now: Instant) -> bool {
        let acquired = self.has_token(rate, now);
        self.tokens -= i64::from(acquired);
        acquired
    }

    /// Whether a token is available.
    fn has_token(&mut self, rate: Rate, now: Instant) -> bool {
        self.fill(rate, now);
        self.tokens > 0
    }

    /// Returns an unused token.
    fn refund(&mut self, rate: Rate, now: Instant) {
        self.fill(rate, now);
        self.tokens = self.tokens.saturating_add(1).min(rate.burst.into());
    }

    /// Charges a token after its use, even below zero.
    fn owe(&mut self, rate: Rate, now: Instant) {
        self.fill(rate, now);
        self.tokens -= 1;
    }

    /// The time until a token is available.
    pub fn time_until_token(&self, rate: Rate) -> Duration {
        let missing = 1_u64.saturating_add_signed(-self.tokens);
        Duration::from_millis((missing * 1_000).div_ceil(rate.per_second.into()))
    }
}

/// The buckets of one id: a user, device, method or conversation. Each is created at its first use.
/// A user and a conversation with the same id use different fields. The ids of devices and methods
/// include the user and a separator, so they can use the user's fields.
#[derive(Default)]
struct Buckets {
    sends: Option<Bucket>,
    calls: Option<Bucket>,
    conversation_sends: Option<Bucket>,
    work: Option<Bucket>,
    frames: Option<Bucket>,
    storage: Option<Bucket>,
}

impl Buckets {
    fn are_full(&self, now: Instant) -> bool {
        let all = [
            &self.sends,
            &self.calls,
            &self.conversation_sends,
            &self.work,
            &self.frames,
            &self.storage,
        ];
        all.into_iter().flatten().all(|bucket| bucket.is_full(now))
    }
}

type Stripe = HashMap<Box<[u8]>, Buckets>;

/// The rate limits of users, devices and conversations on this node.
pub(crate) struct RateLimiter {
    rate_limits: RateLimits,
    stripes: Box<[Mutex<Stripe>]>,
}

impl RateLimiter {
    pub fn new(rate_limits: RateLimits) -> Self {
        Self {
            rate_limits,
            stripes: (0..STRIPES).map(|_| Mutex::default()).collect(),
        }
    }

    /// Charges a message to the limits of a user and, by its key, of a device.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED with the time until the next token. Then nothing is charged.
    pub fn acquire_send(
        &self,
        caller: &Caller,
        user: &[u8],
        device: Option<&[u8]>,
        now: Instant,
    ) -> Result<(), Failure> {
        let device = device.map(|key| (RateLimitKey::DeviceSend, key));
        self.acquire([device, Some((RateLimitKey::Send, user))], caller, now)
    }

    /// Charges any other call to the limits of the user, the device and the method.
    ///
    /// # Errors
    /// The same as [`RateLimiter::acquire_send`].
    pub fn acquire_call(
        &self,
        caller: &Caller,
        user: &[u8],
        device: Option<&[u8]>,
        method: &str,
        now: Instant,
    ) -> Result<(), Failure> {
        let of_method = self.rate_limits.methods.contains_key(method);
        let of_method = of_method.then(|| method_key(user, method));
        let of_method = of_method
            .as_deref()
            .map(|key| (RateLimitKey::Method(method), key));
        let device = device.map(|key| (RateLimitKey::DeviceCall, key));
        self.acquire(
            [of_method, device, Some((RateLimitKey::Call, user))],
            caller,
            now,
        )
    }

    /// Whether a conversation has a limit for the messages of this caller.
    pub fn limits_conversation(&self, caller: &Caller, conversation: &ConversationId) -> bool {
        let (what, id) = (RateLimitKey::ConversationSend, conversation.as_bytes());
        self.rate_limits.rate(what, caller, id).is_some()
    }

    /// Checks that a conversation's limit allows a message now. Charges nothing: once the message
    /// is stored, [`RateLimiter::charge_conversation`] does.
    ///
    /// # Errors
    /// The same as [`RateLimiter::acquire_send`].
    pub fn check_conversation(
        &self,
        caller: &Caller,
        conversation: &ConversationId,
    ) -> Result<(), Failure> {
        let (what, id) = (RateLimitKey::ConversationSend, conversation.as_bytes());
        self.has_token(what, caller, id, Instant::now())
    }

    /// Charges a stored message to its conversation's limit.
    pub fn charge_conversation(&self, caller: &Caller, conversation: &ConversationId) {
        let (what, id) = (RateLimitKey::ConversationSend, conversation.as_bytes());
        self.owe(what, caller, id, Instant::now());
    }

    /// Takes bytes from a user's storage allowance: the few bytes that this node lets the user
    /// store without asking the user's shard. Returns false, and takes none, if it has too few.
    pub fn take_allowance(&self, caller: &Caller, user: &[u8], bytes: u64, now: Instant) -> bool {
        let mut has_enough = true;
        self.update_bucket(
            RateLimitKey::Storage,
            caller,
            user,
            now,
            |bucket, rate, now| {
                bucket.fill(rate, now);
                let left = bucket.tokens.saturating_sub_unsigned(bytes);
                has_enough = left >= 0;
                if has_enough {
                    bucket.tokens = left;
                }
            },
        );
        has_enough
    }

    /// Adds bytes to a user's storage allowance, after the caller has charged them in the user's
    /// shard. The allowance never exceeds its burst.
    pub fn add_allowance(&self, caller: &Caller, user: &[u8], bytes: u64, now: Instant) {
        self.update_bucket(
            RateLimitKey::Storage,
            caller,
            user,
            now,
            |bucket, rate, _| {
                let tokens = bucket.tokens.saturating_add_unsigned(bytes);
                bucket.tokens = tokens.min(rate.burst.into());
            },
        );
    }

    /// Uses a token of each bucket, or of none.
    fn acquire<const USES: usize>(
        &self,
        uses: [Option<(RateLimitKey<'_>, &[u8])>; USES],
        caller: &Caller,
        now: Instant,
    ) -> Result<(), Failure> {
        for (index, (what, id)) in uses
            .iter()
            .enumerate()
            .filter_map(|(index, one)| Some((index, (*one)?)))
        {
            let acquired = self.with_bucket(what, caller, id, now, Bucket::acquire);
            if acquired.is_err() {
                for (what, id) in uses[..index].iter().flatten() {
                    self.update_bucket(*what, caller, id, now, Bucket::refund);
                }
                return acquired;
            }
        }
        Ok(())
    }

    /// Whether a token is available. Charges nothing, since the message may still be rejected.
    ///
    /// # Errors
    /// The same as [`RateLimiter::acquire_send`].
    fn has_token(
        &self,
        what: RateLimitKey<'_>,
        caller: &Caller,
        id: &[u8],
        now: Instant,
    ) -> Result<(), Failure> {
        self.with_bucket(what, caller, id, now, Bucket::has_token)
    }

    /// Charges a token after its use, whether or not one is available.
    fn owe(&self, what: RateLimitKey<'_>, caller: &Caller, id: &[u8], now: Instant) {
        self.update_bucket(what, caller, id, now, Bucket::owe);
    }

    /// Changes a bucket unconditionally.
    fn update_bucket(
        &self,
        what: RateLimitKey<'_>,
        caller: &Caller,
        id: &[u8],
        now: Instant,
        change: impl FnOnce(&mut Bucket, Rate, Instant),
    ) {
        let change = |bucket: &mut Bucket, rate, now| {
            change(bucket, rate, now);
            true
        };
        // The closure returns true, so this cannot fail.
        let _ = self.with_bucket(what, caller, id, now, change);
    }

    /// Applies `acquired` to the bucket of `id`. Returns an error if `acquired` returns false.
    fn with_bucket(
        &self,
        what: RateLimitKey<'_>,
        caller: &Caller,
        id: &[u8],
        now: Instant,
        acquired: impl FnOnce(&mut Bucket, Rate, Instant) -> bool,
    ) -> Result<(), Failure> {
        let Some(rate) = self.rate_limits.rate(what, caller, id) else {
            return Ok(());
        };
        self.change(what, rate, id, now, |bucket| {
            if acquired(bucket, rate, now) {
                return Ok(());
            }
            // The error needs an actual value, which a bucket does not know. It reports one too
            // many.
            let max = u64::from(rate.per_second);
            Err(Failure::rate_limited(what.limit(), max, max + 1)
                .after(bucket.time_until_token(rate)))
        })
    }

    /// Charges tokens, even below zero. Returns the time in which the debt is paid.
    pub fn charge(
        &self,
        what: RateLimitKey<'_>,
        rate: Rate,
        id: &[u8],
        tokens: u64,
        now: Instant,
    ) -> Duration {
        self.change(what, rate, id, now, |bucket| {
            bucket.fill(rate, now);
            bucket.tokens = bucket.tokens.saturating_sub_unsigned(tokens);
            Duration::from_secs(bucket.tokens.min(0).unsigned_abs()) / rate.per_second
        })
    }

    /// Changes the bucket of `id`. A new one is full.
    fn change<R>(
        &self,
        what: RateLimitKey<'_>,
        rate: Rate,
        id: &[u8],
        now: Instant,
        change: impl FnOnce(&mut Bucket) -> R,
    ) -> R {
        let mut stripe = self.stripes[(xxh3_64(id) % STRIPES as u64) as usize].lock();
        if !stripe.contains_key(id) {
            // Evict only when the map would otherwise grow. A full bucket equals a new one.
            if stripe.len() >= BUCKETS_SWEEP_MIN.max(stripe.capacity()) {
                stripe.retain(|_, buckets| !buckets.are_full(now));
                // The next eviction waits until the number has doubled, even if this one found few.
                let kept = stripe.len();
                stripe.reserve(kept);
            }
            stripe.insert(id.into(), Buckets::default());
        }

        let buckets = stripe.get_mut(id).expect("inserted above");
        let bucket = match what {
            RateLimitKey::Send | RateLimitKey::DeviceSend => &mut buckets.sends,
            RateLimitKey::Call | RateLimitKey::DeviceCall | RateLimitKey::Method(_) => {
                &mut buckets.calls
            }
            RateLimitKey::ConversationSend => &mut buckets.conversation_sends,
            RateLimitKey::Work => &mut buckets.work,
            RateLimitKey::Frame => &mut buckets.frames,
            RateLimitKey::Storage => &mut buckets.storage,
        };
        change(bucket.get_or_insert_with(|| Bucket::full(rate, now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_config::rate_limits::device_key;

    const RATE: Rate = Rate {
        per_second: 5,
        burst: 10,
    };

    #[test]
    fn bucket_allows_burst_then_rate() {
        let start = Instant::now();
        let mut bucket = Bucket::full(RATE, start);
        let acquired =
            |bucket: &mut Bucket, now| (0..100).filter(|_| bucket.acquire(RATE, now)).count();
        assert_eq!(acquired(&mut bucket, start), 10);
        assert_eq!(acquired(&mut bucket, start + Duration::from_secs(1)), 5);
        assert_eq!(
            acquired(&mut bucket, start + Duration::from_secs(1_000)),
            10
        );
    }

    #[test]
    fn users_have_separate_limits_and_local_callers_none() {
        let now = Instant::now();
        let rate_limits = RateLimits {
            sends_per_s: Some(1),
            ..RateLimits::default()
        };
        let rate_limiter = RateLimiter::new(rate_limits);
        let sent = |user: &[u8], caller: &Caller| {
            let take = || rate_limiter.acquire_send(caller, user, None, now);
            (0..50).filter(|_| take().is_ok()).count()
        };
        assert_eq!(sent(b"alice", &Caller::Anyone), 10);
        assert_eq!(sent(b"bob", &Caller::Anyone), 10);
        assert_eq!(sent(b"alice", &Caller::Local), 50);
        let failure = rate_limiter.acquire_send(&Caller::Anyone, b"bob", None, now);
        let failure = failure.expect_err("the bucket is empty");
        assert_eq!(failure.retry_delay(), Some(Duration::from_secs(1)));
        // Without authentication, only configured limits apply.
        let calls = (0..1_000)
            .map(|_| rate_limiter.acquire_call(&Caller::Anyone, b"al", None, "ListMessages", now));
        assert!(calls.into_iter().all(|acquired| acquired.is_ok()));
    }

    #[test]
    fn conversations_have_separate_limits() {
        let now = Instant::now();
        let rate_limiter = RateLimiter::new(RateLimits {
            conversation_sends_per_s: Some(1),
            ..RateLimits::default()
        });
        let (what, caller) = (RateLimitKey::ConversationSend, &Caller::Anyone);
        let acquire = |id| rate_limiter.with_bucket(what, caller, id, now, Bucket::acquire);
        let sent = (0..50)
            .filter(|_| acquire(b"busy".as_slice()).is_ok())
            .count();
        assert_eq!(sent, 10);
        let failure = acquire(b"busy".as_slice()).expect_err("the bucket is empty");
        let limit = ("limit", "conversation_sends_per_s".to_owned());
        assert!(failure.metadata.contains(&limit), "{failure:?}");
        acquire(b"quiet".as_slice()).expect("another conversation has its own limit");
        // The limit of a conversation does not affect a user with the same id.
        let user = rate_limiter.acquire_send(caller, b"busy", None, now);
        user.expect("a user of the same name has its own limit");
    }

    #[test]
    fn only_stored_messages_count_against_conversation_limit() {
        let start = Instant::now();
        let rate_limiter = RateLimiter::new(RateLimits {
            conversation_sends_per_s: Some(2),
            ..RateLimits::default()
        });
        let (what, caller, id) = (RateLimitKey::ConversationSend, &Caller::Anyone, b"group");
        // Messages that are not stored are not charged.
        for _ in 0..1_000 {
            let context = rate_limiter.has_token(what, caller, id, start);
            context.expect("nothing is charged yet");
        }
        // 30 messages were in flight when 20 tokens were left.
        (0..30).for_each(|_| rate_limiter.owe(what, caller, id, start));
        let failure = rate_limiter.has_token(what, caller, id, start);
        let failure = failure.expect_err("the bucket is at -10");
        // 11 tokens at 2 per second are needed until one is available.
        assert_eq!(failure.retry_delay(), Some(Duration::from_millis(5_500)));
        let at = |ms| rate_limiter.has_token(what, caller, id, start + Duration::from_millis(ms));
        at(5_499).expect_err("the bucket is still empty");
        at(5_500).expect("a token is available");
        // Application backends have no limit.
        rate_limiter.owe(what, &Caller::Local, id, start);
    }

    #[test]
    fn device_limit_leaves_capacity_for_other_devices() {
        let now = Instant::now();
        let rate_limiter = RateLimiter::new(RateLimits {
            sends_per_s: Some(4),
            device_sends_per_s: Some(3),
            methods: HashMap::from_iter([("ListFeed".into(), 1)]),
            ..RateLimits::default()
        });
        let keys = [b"phone", b"watch"].map(|device| device_key(b"al", device));
        let [phone, watch] = keys.each_ref().map(|key| Some(&**key));
        let send = |device| rate_limiter.acquire_send(&Caller::Anyone, b"al", device, now);
        let limit = |failure: Failure| failure.metadata[0].1.clone();
        let sent = (0..50).filter(|_| send(phone).is_ok()).count();
        assert_eq!(sent, 30);
        assert_eq!(
            limit(send(phone).expect_err("the device's limit is reached")),
            "device_sends_per_s"
        );
        let sent = (0..50).filter(|_| send(watch).is_ok()).count();
        assert_eq!(sent, 10, "the rest of the user's limit");
        assert_eq!(
            limit(send(watch).expect_err("the user's limit is reached")),
            "sends_per_s"
        );
        // Messages that the user's limit rejects are not charged to the device.
        let tokens =
            |key| rate_limiter.has_token(RateLimitKey::DeviceSend, &Caller::Anyone, key, now);
        tokens(&keys[1]).expect("20 of 30 tokens are left");
        let list = |method| rate_limiter.acquire_call(&Caller::Anyone, b"al", phone, method, now);
        assert_eq!((0..50).filter(|_| list("ListFeed").is_ok()).count(), 10);
        assert_eq!(
            limit(list("ListFeed").expect_err("the method's limit is reached")),
            "method_calls_per_s"
        );
        list("ListMessages").expect("another method has no limit");
    }

    #[test]
    fn full_buckets_are_evicted() {
        let start = Instant::now();
        let rate_limits = RateLimits {
            sends_per_s: Some(1),
            ..RateLimits::default()
        };
        let rate_limiter = RateLimiter::new(rate_limits);
        for number in 0..200_000_u32 {
            let now = start + Duration::from_millis(number.into());
            let user = number.to_be_bytes();
            let acquired = rate_limiter.acquire_send(&Caller::Anyone, &user, None, now);
            acquired.expect("the user's first message");
        }
        let kept: usize = rate_limiter
            .stripes
            .iter()
            .map(|stripe| stripe.lock().len())
            .sum();
        assert!(kept < 4 * STRIPES * BUCKETS_SWEEP_MIN, "{kept} buckets");
    }

    #[test]
    fn bucket_below_zero_is_not_evicted() {
        let start = Instant::now();
        let rate_limiter = RateLimiter::new(RateLimits {
            conversation_sends_per_s: Some(1),
            ..RateLimits::default()
        });
        let (what, caller) = (RateLimitKey::ConversationSend, &Caller::Anyone);
        // 100 messages were in flight when 10 tokens were left.
        (0..100).for_each(|_| rate_limiter.owe(what, caller, b"busy", start));
        let later = start + Duration::from_secs(60);
        // Enough other conversations for an eviction in every stripe.
        for number in 0..(4 * STRIPES * BUCKETS_SWEEP_MIN) as u32 {
            let quiet = rate_limiter.has_token(what, caller, &number.to_be_bytes(), later);
            quiet.expect("the first message of the conversation");
        }
        let busy = rate_limiter.has_token(what, caller, b"busy", later);
        busy.expect_err("the bucket is at -30");
    }
}
