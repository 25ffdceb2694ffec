//! Limits the frames and calls on a connection that no other limit counts: pings, settings, resets,
//! tiny frames, and calls that the node rejects.
//!
//! Each of them uses read credit, and a connection without credit is not read. A successful response
//! returns the credit of its call, because the user's rate limits have priced it. Further credit
//! comes from an [`Allowance`] that all connections of a user share, or all anonymous ones of an
//! address. Each connection also has a little of its own. So a client can connect and authenticate
//! while another one behind the same load balancer floods the node.
//!
//! A *part* of a response is its one message, or one message of a stream. An *unwritten error* is
//! an error response that is still in the node's memory, because its client does not read. `listen`
//! spends the credit, and closes connections with too many of these errors.
//!
//! Invariant: no HTTP/2 frame costs more credit than it has bytes. So a read of as many bytes as
//! there is credit overdraws it by one frame at most.

use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Size of the header of an HTTP/2 frame, in bytes (RFC 9113, section 4.1).
pub(crate) const FRAME_HEADER_BYTES: usize = 9;
/// Size of the preface that an HTTP/2 client sends before its first frame, in bytes.
pub(crate) const PREFACE_BYTES: usize = 24;
/// Types of HTTP/2 frames. A HEADERS frame begins a call.
const DATA: u8 = 0;
const HEADERS: u8 = 1;

/// The cost of a call. Any other frame costs 1.
/// It equals the size of the smallest HEADERS frame, which is the most that the invariant allows.
pub(crate) const CALL_COST: u32 = FRAME_HEADER_BYTES as u32;
/// Number of bytes of a DATA frame that cost 1 more.
const DATA_BYTES_PER_CREDIT: usize = 4 << 10;
/// The same for other frames, whose payload must be parsed.
const OTHER_BYTES_PER_CREDIT: usize = 128;
/// The same for HTTP/1.1 and WebSockets, whose chunks and fragments may be tiny.
const HTTP1_BYTES_PER_CREDIT: usize = 256;
/// The credit that a part of a response earns: for the request's body, a ping and a window update.
const PART_CREDIT: u32 = 4;
/// Number of bytes of a part that earn 1 more. A part of a stream answers many frames.
const RESPONSE_BYTES_PER_CREDIT: usize = 16;

/// The credit of a new connection, and the most that a connection gets at a time.
const BATCH: u32 = 256;
/// Maximum credit that a connection saves.
const CREDIT_MAX: i32 = 16 * BATCH as i32;
/// The credit per second that a connection gets without an allowance: enough for health checks.
const OWN_CREDIT_PER_S: u64 = 8;
/// The credit per second of an allowance. That is about 440 rejected calls, at [`CALL_COST`] each.
const ALLOWANCE_PER_S: u32 = 4_000;
/// How long an allowance saves unused credit.
const BURST: Duration = Duration::from_secs(10);
/// Time after which a connection without credit asks again.
pub(crate) const PAUSE: Duration = Duration::from_millis(500);
/// Number of unwritten errors of a user above which the user must read at once. Each holds up to
/// 3 KiB.
const UNWRITTEN_ERRORS_MAX: u32 = 2_048;

/// What the connections of a user, or the anonymous connections of an address, share.
#[derive(Default)]
pub(crate) struct Allowance {
    /// The time until which the credit is handed out, in microseconds since the port opened.
    used_until_us: AtomicU64,
    unwritten_errors: AtomicU32,
}

impl Allowance {
    /// Takes a batch of credit, if there is one. `now` is the time since the port opened.
    fn take_batch(&self, now: Duration) -> bool {
        // A token bucket in one number: each batch moves `used_until_us` ahead by the time that
        // earns it. The allowance is empty when that would be more than `BURST` after now.
        let [now_us, burst_us] = [now, BURST].map(|time| time.as_micros() as u64);
        let batch_us = u64::from(BATCH) * 1_000_000 / u64::from(ALLOWANCE_PER_S);
        let take = |used_until_us: u64| {
            Some(used_until_us.max(now_us) + batch_us).filter(|end| *end <= now_us + burst_us)
        };
        let taken = self.used_until_us.try_update(Relaxed, Relaxed, take);
        taken.is_ok()
    }

    pub fn begin_error(&self) {
        self.unwritten_errors.fetch_add(1, Relaxed);
    }

    pub fn end_error(&self) {
        self.unwritten_errors.fetch_sub(1, Relaxed);
    }

    pub fn has_too_many_errors(&self) -> bool {
        self.unwritten_errors.load(Relaxed) > UNWRITTEN_ERRORS_MAX
    }
}

/// The read credit of one connection.
pub(crate) struct Credit {
    /// Negative after a read that has cost more than was left.
    left: AtomicI32,
    /// The time until which the connection has got its own credit, in milliseconds since the port
    /// opened.
    own_until_ms: AtomicU64,
}

impl Credit {
    /// The credit of a connection that opens at `now`, the time since the port opened.
    pub fn new(now: Duration) -> Self {
        Self {
            left: AtomicI32::new(BATCH as i32),
            own_until_ms: AtomicU64::new(now.as_millis() as u64),
        }
    }

    pub fn spend(&self, cost: u32) {
        self.add(-i64::from(cost));
    }

    /// Adds the credit for a part of a successful response.
    /// The first part also returns the cost of the call.
    pub fn earn(&self, bytes: usize, is_first_part: bool) {
        let of_bytes = (bytes / RESPONSE_BYTES_PER_CREDIT).min(BATCH as usize) as u32;
        self.add((PART_CREDIT + of_bytes + CALL_COST * u32::from(is_first_part)).into());
    }

    fn add(&self, credit: i64) {
        let limits = (i64::from(i32::MIN), i64::from(CREDIT_MAX));
        let sum = |left| Some((i64::from(left) + credit).clamp(limits.0, limits.1) as i32);
        // The closure never fails.
        let _ = self.left.try_update(Relaxed, Relaxed, sum);
    }

    /// The credit that is left, or 0.
    pub fn left(&self) -> u32 {
        self.left.load(Relaxed).max(0) as u32
    }

    /// Gets more credit, if there is any. `now` is the time since the port opened.
    pub fn renew(&self, allowance: &Allowance, now: Duration) {
        let now_ms = now.as_millis() as u64;
        let waited_ms = now_ms.saturating_sub(self.own_until_ms.load(Relaxed));
        let own = (waited_ms * OWN_CREDIT_PER_S / 1_000).min(BATCH.into());

        // The time advances only with a whole credit, or frequent calls would round all of it away.
        if own > 0 {
            self.own_until_ms.store(now_ms, Relaxed);
            self.add(own as i64);
        }

        // A debt may need several batches.
        while self.left() == 0 && allowance.take_batch(now) {
            self.add(BATCH.into());
        }
    }
}

/// Prices the frames of an HTTP/2 client without decoding them.
pub(crate) struct FrameCounter {
    /// The bytes until the next header begins.
    payload_bytes_missing: u32,
    /// The first bytes of the current header: the length of the payload, and the type.
    header: [u8; 4],
    /// The number of bytes of that header that have arrived.
    header_bytes: u8,
}

impl Default for FrameCounter {
    fn default() -> Self {
        Self {
            // The preface is no frame, so it is skipped like a payload.
            payload_bytes_missing: PREFACE_BYTES as u32,
            header: [0; 4],
            header_bytes: 0,
        }
    }
}

impl FrameCounter {
    /// The number of bytes that the next read may have with this credit.
    /// The rest of the current payload is free, because its header has paid for the whole frame.
    pub fn read_bytes_max(&self, credit: u32) -> usize {
        // One more header lets even a credit of 1 read a whole one. That is the frame by which
        // the invariant allows an overdraft.
        let ahead = (credit > 0).then(|| credit as usize + FRAME_HEADER_BYTES);
        self.payload_bytes_missing as usize + ahead.unwrap_or(0)
    }

    /// Returns the cost of the frames whose headers end in these next bytes.
    pub fn cost(&mut self, mut bytes: &[u8]) -> u32 {
        let mut cost = 0_u32;
        loop {
            let skipped = bytes.len().min(self.payload_bytes_missing as usize);
            self.payload_bytes_missing -= skipped as u32;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return cost;
            };
            bytes = rest;
            if let Some(place) = self.header.get_mut(usize::from(self.header_bytes)) {
                *place = *byte;
            }
            self.header_bytes += 1;
            if usize::from(self.header_bytes) == FRAME_HEADER_BYTES {
                let [high, middle, low, kind] = self.header;
                self.header_bytes = 0;
                self.payload_bytes_missing = u32::from_be_bytes([0, high, middle, low]);
                cost = cost.saturating_add(frame_cost(kind, self.payload_bytes_missing as usize));
            }
        }
    }
}

/// The cost of a read on a connection with HTTP/1.1.
/// It rounds down, so a read below [`HTTP1_BYTES_PER_CREDIT`] is free.
pub(crate) fn http1_cost(bytes: usize) -> u32 {
    (bytes / HTTP1_BYTES_PER_CREDIT) as u32
}

fn frame_cost(kind: u8, payload_bytes: usize) -> u32 {
    let (base, bytes_per_credit) = match kind {
        DATA => (1, DATA_BYTES_PER_CREDIT),
        HEADERS => (CALL_COST, OTHER_BYTES_PER_CREDIT),
        _ => (1, OTHER_BYTES_PER_CREDIT),
    };
    base + (payload_bytes / bytes_per_credit) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_cost_the_same_in_reads_of_any_size() {
        let frame = |kind: u8, bytes: u16| {
            let [high, low] = bytes.to_be_bytes();
            let header = vec![0, high, low, kind, 0, 0, 0, 0, 1];
            [header, vec![HEADERS; bytes.into()]].concat()
        };
        let preface = vec![HEADERS; PREFACE_BYTES];
        let frames = [frame(4, 0), frame(HEADERS, 300), frame(DATA, 4_096)];
        let stream = [preface, frames.concat(), frame(6, 8)].concat();
        for size in 1..=stream.len() {
            let mut counter = FrameCounter::default();
            let cost: u32 = stream.chunks(size).map(|read| counter.cost(read)).sum();
            assert_eq!(cost, 1 + (CALL_COST + 2) + 2 + 1, "{size} bytes at a time");
        }
    }
}
