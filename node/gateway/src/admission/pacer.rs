//! Limits the speed at which a node reads the streams of a user.
//!
//! Rate limits reject messages, but a rejection costs time, too, and so do heartbeats and unknown
//! frames. So each frame counts, and large ones count several times. The rate is well above what
//! the user's other limits accept.
//!
//! A pacer rejects nothing. A user who has sent more than the rate is in *debt*, and the stream is
//! not read until time has paid it. All streams of a user on this node share that debt.
//!
//! Owner of the state: the rate limiter. A stream reports its frames in batches.

use std::sync::Arc;

use carillon_auth::caller::Caller;
use tokio::time::Instant;

use crate::admission::Admission;
use crate::admission::rate_limiter::RateLimiter;
use carillon_config::rate_limits::{Rate, RateLimitKey};

/// Number of bytes that count as one more frame.
const BYTES_PER_FRAME: u32 = 4 << 10;
/// Number of frames that a stream reads between two visits of the rate limiter.
const BATCH_FRAMES: u32 = 32;

/// Counts the frames of one stream.
pub(crate) struct Pacer {
    limiter: Arc<RateLimiter>,
    user: Box<[u8]>,
    rate: Rate,
    /// The frames that are not reported yet, as bytes.
    unreported_bytes: u64,
}

impl Admission {
    /// The pacer for a stream of this caller; `None` if the caller has no limit.
    pub(crate) fn pacer(&self, caller: &Caller) -> Option<Pacer> {
        let user = match caller {
            // The user of a stream is not known yet, so the keys of a tenant share the pace of one user.
            Caller::Tenant(_, prefix) => prefix.as_bytes(),
            Caller::User(token) => token.user_id.as_bytes(),
            Caller::Console(session) => session.user_id.as_bytes(),
            _ => return None,
        };
        let limits = &self.limits.rate_limits;
        let rate = limits.rate(RateLimitKey::Frame, caller, user)?;
        Some(Pacer::new(self.rate_limiter.clone(), user, rate))
    }
}

impl Pacer {
    pub fn new(limiter: Arc<RateLimiter>, user: &[u8], rate: Rate) -> Self {
        Self {
            limiter,
            user: user.into(),
            rate,
            unreported_bytes: 0,
        }
    }

    /// Charges one batch in advance, because a stream never reports its last, incomplete one.
    /// Returns until when the stream must not be read, if at all. Otherwise a user could escape
    /// each pause on a new stream.
    pub fn begin(&mut self) -> Option<Instant> {
        self.charge(BATCH_FRAMES as usize, 0)
    }

    /// Charges frames and their bytes. Returns until when the stream must not be read, if at all.
    pub fn charge(&mut self, frames: usize, bytes: usize) -> Option<Instant> {
        self.unreported_bytes += frames as u64 * u64::from(BYTES_PER_FRAME) + bytes as u64;
        if self.unreported_bytes < u64::from(BATCH_FRAMES * BYTES_PER_FRAME) {
            return None;
        }
        let frames = std::mem::take(&mut self.unreported_bytes) / u64::from(BYTES_PER_FRAME);
        let (limiter, now) = (&self.limiter, Instant::now());
        let debt = limiter.charge(RateLimitKey::Frame, self.rate, &self.user, frames, now);
        (!debt.is_zero()).then(|| now + debt)
    }
}

#[cfg(test)]
impl Pacer {
    /// A pacer of a new user, who may send 100 frames each second after this burst.
    pub fn with_burst(burst: u32) -> Self {
        let limiter = Arc::new(RateLimiter::new(Default::default()));
        let per_second = 100;
        Self::new(limiter, b"eve", Rate { per_second, burst })
    }
}
