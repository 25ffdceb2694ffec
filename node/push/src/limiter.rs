//! Limits the requests in flight, and pauses upstreams that fail, so that none delays another.
//!
//! An *upstream* is a server that may fail as a whole: APNs or FCM for one app, one host of Web Push, or the
//! application backend's webhook. Its *window* is the number of requests that it may have in flight. The
//! window grows with each response. When requests of several users fail, it shrinks, and a back-off begins.
//!
//! A *target* is the address of one device. The caller passes a [`Ticket`] to `check` and `begin`
//! under one lock, and to `end` after the request. Users choose their hosts of Web Push and their
//! webhook tokens, so most rules keep a few users from taking the places of all others.
//!
//! No I/O; the caller passes the time. Owner of the state: [`crate::Providers`], under a mutex that
//! is held for one call. Invariant: the state grows only with the requests in flight, and with the
//! configuration.

use std::collections::HashMap;
use std::time::Duration;

use carillon_core::jobs::Priority;
use carillon_proto::backoff::Backoff;
use tokio::time::Instant;

use crate::client::IDLE_TIMEOUT;
use crate::outcome::FailedUsers;
use crate::target::Upstream;

/// Maximum number of requests in flight for one target, and for one user.
const TARGET_REQUESTS_MAX: usize = 2;
const USER_REQUESTS_MAX: usize = 8;
/// Bounds of an upstream's window: its maximum number of requests in flight. Each response adds
/// one.
const WINDOW_MIN: usize = 16;
const WINDOW_MAX: usize = 256;
/// The least window of the webhook. It is larger, because users may make their requests hang.
const WEBHOOK_WINDOW_MIN: usize = 64;
/// Time after which a request to the webhook leaves its place in the window to other targets.
const WEBHOOK_SLOW_AFTER: Duration = Duration::from_secs(1);
/// Maximum number of requests in flight to the webhook, with the slow ones.
const WEBHOOK_REQUESTS_MAX: usize = 1_024;
/// Maximum number of requests in flight to all hosts of Web Push. Each may need a connection.
const WEB_REQUESTS_MAX: usize = 512;
/// The part of these that only hosts which have responded may use.
const WEB_REQUESTS_RESERVED: usize = 128;
/// Maximum number of hosts of Web Push that keep their state and connections without a request.
const IDLE_HOSTS_MAX: usize = 128;
/// Bounds of a back-off, which doubles.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 60_000);
/// Time after a back-off for which its upstream still counts as down. Notifications are retried at
/// least every 5 minutes, so an outage that lasts renews the back-off within this time.
const OUTAGE_TTL: Duration = Duration::from_secs(6 * 60);

/// Why a notification cannot be sent now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// This target or its user has too many requests in flight. Other targets are not affected.
    TargetBusy,
    /// The upstream has too many requests in flight.
    UpstreamBusy,
    /// The upstream has failed, and gets no request before this time.
    UpstreamDown(Instant),
}

/// What a request has shown about its upstream.
#[derive(Debug, Clone, Copy)]
pub enum Health {
    /// Nothing: the request was cancelled, or never sent.
    Unknown,
    /// The upstream works, even if it has rejected the request.
    Responded,
    /// The upstream may be down. It may have named a time for the retry.
    Failed(Option<Duration>),
}

/// One request.
#[derive(Debug)]
pub struct Ticket {
    pub upstream: Upstream,
    pub user_id: String,
    pub device_id: String,
    pub priority: Priority,
    /// Whether the last attempt for its target has found the upstream unavailable.
    pub has_failed: bool,
    /// The current time for `check` and `begin`. `end` finds the request by it, so it must not
    /// change.
    pub started_at: Instant,
}

/// The state of all upstreams. Each has a link `L`: its connections.
pub struct Limiter<L> {
    upstreams: HashMap<Upstream, UpstreamState<L>>,
    /// The device of each request in flight, by user.
    users: HashMap<String, Vec<String>>,
    web_in_flight: usize,
    /// The number of requests in flight to the webhook, by user.
    webhook_users: HashMap<String, usize>,
    /// When each of these requests has started, in ascending order.
    webhook_starts: Vec<Instant>,
}

struct UpstreamState<L> {
    link: L,
    in_flight: usize,
    window: usize,
    /// Whether it has responded since its last back-off.
    has_responded: bool,
    used_at: Instant,
    failed: FailedUsers,
    /// The end and the length of the last back-off, unless a response has followed.
    back_off: Option<(Instant, Duration)>,
}

fn is_web(upstream: &Upstream) -> bool {
    matches!(upstream, Upstream::WebPush(_))
}

fn window_min(upstream: &Upstream) -> usize {
    if *upstream == Upstream::Webhook {
        WEBHOOK_WINDOW_MIN
    } else {
        WINDOW_MIN
    }
}

impl<L> Default for Limiter<L> {
    fn default() -> Self {
        Self {
            upstreams: HashMap::new(),
            users: HashMap::new(),
            web_in_flight: 0,
            webhook_users: HashMap::new(),
            webhook_starts: Vec::new(),
        }
    }
}

impl<L: Clone> Limiter<L> {
    /// Checks whether the limits allow a request.
    pub fn check(&self, ticket: &Ticket) -> Result<(), Wait> {
        let state = self.upstreams.get(&ticket.upstream);
        // Users can make a shared host of Web Push fail for their own URLs, and no neutral request
        // can test it. So its back-off spares the targets that have not failed, and the first
        // response to one of them ends it.
        if let Some((until, _)) = state.and_then(|state| state.back_off)
            && ticket.started_at < until
            && (ticket.has_failed || !is_web(&ticket.upstream))
        {
            return Err(Wait::UpstreamDown(until));
        }

        let unused = (0, window_min(&ticket.upstream), false);
        let (in_flight, window, has_responded) = state.map_or(unused, |state| {
            (state.in_flight, state.window, state.has_responded)
        });
        // Lower priorities may not fill the window, so a post to many users leaves places for
        // direct messages.
        let window = match ticket.priority {
            Priority::Direct => window,
            Priority::Group => window - window / 8,
            _ => window - window / 4,
        };

        // A host gets fewer requests than remain free, so slow hosts always leave some to others.
        let reserved = if has_responded {
            0
        } else {
            WEB_REQUESTS_RESERVED
        };
        let free = WEB_REQUESTS_MAX.saturating_sub(self.web_in_flight + reserved);
        if self.in_window(ticket, in_flight) >= window
            || (is_web(&ticket.upstream) && in_flight >= free)
        {
            return Err(Wait::UpstreamBusy);
        }

        // Requests beyond each user's first share a quarter, so a few users cannot fill the window.
        // The difference below counts those further requests.
        if ticket.upstream == Upstream::Webhook
            && self.webhook_users.contains_key(&ticket.user_id)
            && in_flight.saturating_sub(self.webhook_users.len()) >= window / 4
        {
            return Err(Wait::TargetBusy);
        }

        if let Some(devices) = self.users.get(&ticket.user_id) {
            let of_target = devices.iter().filter(|id| **id == ticket.device_id).count();
            if devices.len() >= USER_REQUESTS_MAX || of_target >= TARGET_REQUESTS_MAX {
                return Err(Wait::TargetBusy);
            }
        }
        Ok(())
    }

    /// How many of an upstream's requests in flight take the places that a ticket may use. Users can
    /// make their requests to the webhook hang, so slow ones delay only the targets that have failed.
    fn in_window(&self, ticket: &Ticket, in_flight: usize) -> usize {
        if ticket.upstream != Upstream::Webhook
            || ticket.has_failed
            || in_flight >= WEBHOOK_REQUESTS_MAX
        {
            return in_flight;
        }
        let is_slow = |start: &Instant| *start + WEBHOOK_SLOW_AFTER <= ticket.started_at;
        in_flight.saturating_sub(self.webhook_starts.partition_point(is_slow))
    }

    /// Counts a request, and returns the link of its upstream. [`Self::end`] must follow.
    pub fn begin(&mut self, ticket: &Ticket, new_link: impl FnOnce() -> L) -> L {
        let now = ticket.started_at;
        let entry = self.upstreams.entry(ticket.upstream.clone());
        let state = entry.or_insert_with(|| UpstreamState {
            link: new_link(),
            in_flight: 0,
            window: window_min(&ticket.upstream),
            has_responded: false,
            used_at: now,
            failed: FailedUsers::default(),
            back_off: None,
        });

        // After a long pause the connections are closed, and each request of a large window would open one.
        if now.saturating_duration_since(state.used_at) >= IDLE_TIMEOUT {
            state.window = window_min(&ticket.upstream);
        }
        state.used_at = now;
        state.in_flight += 1;
        self.web_in_flight += usize::from(is_web(&ticket.upstream));

        let devices = self.users.entry(ticket.user_id.clone()).or_default();
        devices.push(ticket.device_id.clone());
        if ticket.upstream == Upstream::Webhook {
            *self
                .webhook_users
                .entry(ticket.user_id.clone())
                .or_default() += 1;
            let index = self.webhook_starts.partition_point(|start| *start <= now);
            self.webhook_starts.insert(index, now);
        }
        state.link.clone()
    }

    /// Records the end of a request.
    pub fn end(&mut self, ticket: &Ticket, health: Health, now: Instant) {
        self.web_in_flight -= usize::from(is_web(&ticket.upstream));
        if let Some(devices) = self.users.get_mut(&ticket.user_id) {
            if let Some(index) = devices.iter().position(|id| *id == ticket.device_id) {
                devices.swap_remove(index);
            }
            if devices.is_empty() {
                self.users.remove(&ticket.user_id);
            }
        }
        if ticket.upstream == Upstream::Webhook
            && let Some(requests) = self.webhook_users.get_mut(&ticket.user_id)
        {
            *requests -= 1;
            if *requests == 0 {
                self.webhook_users.remove(&ticket.user_id);
            }
            if let Ok(index) = self.webhook_starts.binary_search(&ticket.started_at) {
                self.webhook_starts.remove(index);
            }
        }
        if let Some(state) = self.upstreams.get_mut(&ticket.upstream) {
            state.in_flight -= 1;
            state.record(ticket, health, now);
        }
        // Each end makes at most one host idle, so one eviction keeps the bound.
        if self.upstreams.len() > IDLE_HOSTS_MAX {
            self.evict();
        }
    }

    /// The upstreams whose back-off has reached its maximum. Leaves out hosts of Web Push, because
    /// users name them.
    pub fn outages(&self, now: Instant) -> Vec<Upstream> {
        let is_down = |(until, length): (Instant, Duration)| {
            length == BACKOFF.max() && now < until + OUTAGE_TTL
        };
        let all = self.upstreams.iter();
        let down = all
            .filter(|(upstream, state)| !is_web(upstream) && state.back_off.is_some_and(is_down));
        let mut down: Vec<Upstream> = down.map(|(upstream, _)| upstream.clone()).collect();
        down.sort_unstable();
        down
    }

    /// Evicts the idle host with the oldest request, if too many are idle.
    fn evict(&mut self) {
        let all = self.upstreams.iter();
        let idle = all.filter(|(upstream, state)| is_web(upstream) && state.in_flight == 0);
        if idle.clone().count() > IDLE_HOSTS_MAX
            && let Some((oldest, _)) = idle.min_by_key(|(_, state)| state.used_at)
        {
            let oldest = oldest.clone();
            self.upstreams.remove(&oldest);
        }
    }
}

impl<L> UpstreamState<L> {
    /// Adjusts the window and the back-off after a request.
    fn record(&mut self, ticket: &Ticket, health: Health, now: Instant) {
        match health {
            Health::Unknown => {}
            Health::Responded => {
                self.window = (self.window + 1).min(WINDOW_MAX);
                self.has_responded = true;
                self.failed = FailedUsers::default();
                self.back_off = None;
            }
            Health::Failed(retry_after) => {
                // The requests that were in flight when a back-off began do not lengthen it.
                let is_new = self
                    .back_off
                    .is_none_or(|(until, _)| ticket.started_at >= until);

                // `add` returns true once several users have failed since the last response.
                if self.failed.add(&ticket.user_id) && is_new {
                    let doubled = BACKOFF.after(self.back_off.map(|(_, last)| last));
                    let length = doubled.max(retry_after.unwrap_or_default());
                    let length = length.min(BACKOFF.max());
                    self.back_off = Some((now + length, length));
                    self.window = window_min(&ticket.upstream);
                    self.has_responded = false;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket(host: usize, user: usize, started_at: Instant) -> Ticket {
        Ticket {
            upstream: Upstream::WebPush(host.to_string()),
            user_id: user.to_string(),
            device_id: format!("at-{host}"),
            priority: Priority::Direct,
            has_failed: true,
            started_at,
        }
    }

    fn begin(limiter: &mut Limiter<()>, ticket: &Ticket) -> Result<(), Wait> {
        limiter.check(ticket)?;
        limiter.begin(ticket, || ());
        Ok(())
    }

    fn attempt(limiter: &mut Limiter<()>, ticket: &Ticket, health: Health) {
        begin(limiter, ticket).expect("allowed");
        limiter.end(ticket, health, ticket.started_at);
    }

    #[test]
    fn failures_of_several_users_pause_only_their_upstream() {
        let (mut limiter, mut now) = (Limiter::default(), Instant::now());
        for user in [1, 1, 1, 2, 2] {
            attempt(&mut limiter, &ticket(0, user, now), Health::Failed(None));
        }
        for (retry_after_s, length_s) in [(0, 1), (0, 2), (20, 20), (0, 40), (3_600, 60)] {
            let health = Health::Failed(Some(Duration::from_secs(retry_after_s)));
            attempt(&mut limiter, &ticket(0, 3, now), health);
            let until = now + Duration::from_secs(length_s);
            assert_eq!(
                limiter.check(&ticket(0, 4, now)),
                Err(Wait::UpstreamDown(until))
            );
            assert_eq!(limiter.check(&ticket(1, 4, now)), Ok(()));
            now = until;
        }
        attempt(&mut limiter, &ticket(0, 4, now), Health::Responded);
        attempt(&mut limiter, &ticket(0, 3, now), Health::Failed(None));
        assert_eq!(limiter.check(&ticket(0, 4, now)), Ok(()));
    }

    #[test]
    fn post_to_many_users_leaves_room_for_direct_messages() {
        let (mut limiter, now) = (Limiter::default(), Instant::now());
        let bulk = |user: usize| Ticket {
            priority: Priority::Bulk,
            ..ticket(0, user, now)
        };
        let begun = (0..100).filter(|user| begin(&mut limiter, &bulk(*user)).is_ok());
        assert_eq!(begun.count(), 12);
        assert_eq!(limiter.check(&ticket(0, 100, now)), Ok(()));
    }

    #[test]
    fn only_configured_upstreams_have_outages() {
        let (mut limiter, now) = (Limiter::default(), Instant::now());
        for user in 0..3 {
            let webhook = Ticket {
                upstream: Upstream::Webhook,
                ..ticket(0, user, now)
            };
            for failing in [webhook, ticket(0, user, now)] {
                attempt(&mut limiter, &failing, Health::Failed(Some(BACKOFF.max())));
            }
        }
        assert_eq!(limiter.outages(now), [Upstream::Webhook]);
        assert!(limiter.outages(now + BACKOFF.max() + OUTAGE_TTL).is_empty());
    }

    #[test]
    fn users_with_hanging_requests_leave_the_webhook_to_others() {
        let (mut limiter, now) = (Limiter::default(), Instant::now());
        let webhook = |device: usize, user: usize| Ticket {
            upstream: Upstream::Webhook,
            ..ticket(device, user, now)
        };
        // 30 users with 10 devices each.
        let tickets = (0..300_usize).map(|number| webhook(number % 10, number / 10));
        let begun: Vec<_> = tickets
            .filter(|ticket| begin(&mut limiter, ticket).is_ok())
            .collect();
        assert_eq!(begun.len(), 30 + WEBHOOK_WINDOW_MIN / 4);
        assert_eq!(limiter.check(&webhook(0, 30)), Ok(()));
        for ticket in &begun {
            limiter.end(ticket, Health::Unknown, now);
        }
        assert!(limiter.webhook_users.is_empty());
    }

    #[test]
    fn hundreds_of_users_with_hanging_requests_delay_the_webhook_for_a_second() {
        let (mut limiter, mut now) = (Limiter::default(), Instant::now());
        let webhook = |user: usize, has_failed: bool, now: Instant| Ticket {
            upstream: Upstream::Webhook,
            has_failed,
            ..ticket(0, user, now)
        };
        let mut hanging = Vec::new();
        while hanging.len() < WEBHOOK_REQUESTS_MAX {
            for _ in 0..WEBHOOK_WINDOW_MIN {
                let first = webhook(hanging.len(), false, now);
                assert_eq!(begin(&mut limiter, &first), Ok(()), "{first:?}");
                hanging.push(first);
            }
            assert_eq!(
                limiter.check(&webhook(9_000, false, now)),
                Err(Wait::UpstreamBusy)
            );
            now += WEBHOOK_SLOW_AFTER;
            // Retries do not add to the hanging requests.
            assert_eq!(
                limiter.check(&webhook(9_000, true, now)),
                Err(Wait::UpstreamBusy)
            );
        }
        assert_eq!(
            limiter.check(&webhook(9_000, false, now)),
            Err(Wait::UpstreamBusy)
        );
        for ticket in &hanging {
            limiter.end(ticket, Health::Unknown, now);
        }
        assert!(limiter.webhook_starts.is_empty());
    }

    #[test]
    fn user_with_hanging_hosts_holds_few_requests() {
        let (mut limiter, now) = (Limiter::default(), Instant::now());
        let begun = (0..1_000_usize)
            .filter(|number| begin(&mut limiter, &ticket(number / 9, 0, now)).is_ok());
        assert_eq!(begun.count(), USER_REQUESTS_MAX);
        assert_eq!(limiter.check(&ticket(0, 0, now)), Err(Wait::TargetBusy));
        assert_eq!(limiter.check(&ticket(0, 1, now)), Ok(()));
    }

    #[test]
    fn slow_and_hanging_hosts_leave_requests_to_a_working_one() {
        let (mut limiter, now) = (Limiter::default(), Instant::now());
        for number in 0..3 * WINDOW_MAX {
            attempt(&mut limiter, &ticket(number % 3, 0, now), Health::Responded);
        }
        // Hosts 1 and 2 become slow, and 1,000 new hosts never respond.
        let slow = (0..1_000_usize).map(|user| ticket(1 + user % 2, user, now));
        let hanging = (1_000..2_000_usize).map(|user| ticket(user, user, now));
        let tickets = slow.chain(hanging);
        let begun: Vec<_> = tickets
            .filter(|ticket| begin(&mut limiter, ticket).is_ok())
            .collect();
        assert!(begun.len() < WEB_REQUESTS_MAX, "{}", begun.len());
        assert_eq!(
            limiter.check(&ticket(1, 9_000, now)),
            Err(Wait::UpstreamBusy)
        );
        assert_eq!(limiter.check(&ticket(0, 9_000, now)), Ok(()));
        for ticket in &begun {
            limiter.end(ticket, Health::Unknown, now);
        }
        for host in 0..1_000 {
            attempt(&mut limiter, &ticket(host, host, now), Health::Failed(None));
        }
        assert_eq!(limiter.upstreams.len(), IDLE_HOSTS_MAX);
        assert_eq!((limiter.users.len(), limiter.web_in_flight), (0, 0));
    }
}
