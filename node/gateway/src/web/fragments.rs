//! Counts the fragments of WebSocket messages, and charges each to the user's pace.
//!
//! The WebSocket library returns only whole messages, and a message may have any number of empty
//! fragments. The library also does not tell whether it holds a part of a message. So this module
//! reads the frame headers in the raw bytes.
//!
//! Without this charge, a client could keep the node busy with a message that never ends. The
//! *pacer* is the user's rate limit for frames. A user who has exceeded it is *in debt* until the
//! rate has caught up.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::time::{Sleep, sleep_until};

use crate::admission::pacer::Pacer;
use crate::admission::socket::ReadLimit;

/// The longest header of a frame: two bytes, a length of eight, and a mask of four.
const HEADER_BYTES_MAX: usize = 14;
/// The bit in the first byte of a ping, a pong or a close frame.
const CONTROL_BIT: u8 = 0x08;

/// Finds the frames in the bytes of a WebSocket.
#[derive(Default)]
struct FragmentCounter {
    header: [u8; HEADER_BYTES_MAX],
    /// The bytes of `header` that have arrived.
    header_bytes: usize,
    /// The bytes of the current payload that have not arrived.
    missing_bytes: u64,
    /// A message has begun, and its last fragment has not.
    expects_fragment: bool,
}

impl FragmentCounter {
    /// Returns the number of frames in these next bytes that do not end a message.
    fn count(&mut self, mut bytes: &[u8]) -> usize {
        let mut fragments = 0;
        loop {
            // Skip the rest of the payload, then collect the next header byte by byte: a read may
            // end anywhere.
            let skipped = self.missing_bytes.min(bytes.len() as u64);
            self.missing_bytes -= skipped;
            let Some((next, rest)) = bytes[skipped as usize..].split_first() else {
                return fragments;
            };
            bytes = rest;
            // The index is in range, because `parse_header` accepts any `HEADER_BYTES_MAX` bytes.
            self.header[self.header_bytes] = *next;
            self.header_bytes += 1;
            if let Some((is_final, length)) = parse_header(&self.header[..self.header_bytes]) {
                fragments += usize::from(!is_final);
                // A control frame may come between the fragments of a message, and does not end it.
                if self.header[0] & CONTROL_BIT == 0 {
                    self.expects_fragment = !is_final;
                }
                (self.header_bytes, self.missing_bytes) = (0, length);
            }
        }
    }
}

/// Whether a frame ends its message, and the size of its payload. `None` if the header is
/// incomplete. <https://www.rfc-editor.org/rfc/rfc6455#section-5.2>
fn parse_header(header: &[u8]) -> Option<(bool, u64)> {
    let (&[first, second], rest) = header.split_first_chunk()?;
    let (is_final, is_masked) = (first & 0x80 != 0, second & 0x80 != 0);
    // The header ends with a mask of 4 bytes. Without them, `rest` has the extended length only
    // once the whole header has arrived.
    let rest = &rest[..rest.len().checked_sub(if is_masked { 4 } else { 0 })?];
    // 126 and 127 announce a length of 2 and 8 bytes.
    let length = match second & 0x7f {
        126 => u16::from_be_bytes(*rest.first_chunk()?).into(),
        127 => u64::from_be_bytes(*rest.first_chunk()?),
        length => length.into(),
    };
    Some((is_final, length))
}

/// Charges each fragment as a frame, and pauses the socket while the user is in debt.
pub(super) struct FragmentLimit {
    // `None` if the caller has no limit, such as the application backend. The counter still runs,
    // for `is_between_messages`.
    pacer: Option<Pacer>,
    counter: FragmentCounter,
    pause: Option<Pin<Box<Sleep>>>,
}

impl FragmentLimit {
    pub fn new(pacer: Option<Pacer>) -> Self {
        Self {
            pacer,
            counter: FragmentCounter::default(),
            pause: None,
        }
    }

    /// Whether the bytes that were read end with a complete message.
    /// The socket may then drop its parser without losing data.
    pub fn is_between_messages(&self) -> bool {
        let counter = &self.counter;
        counter.header_bytes == 0 && counter.missing_bytes == 0 && !counter.expects_fragment
    }
}

impl ReadLimit for FragmentLimit {
    fn poll_allowed(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(Ok(()))
    }

    fn on_read(&mut self, bytes: &[u8]) {
        let fragments = self.counter.count(bytes);
        if let Some(pacer) = &mut self.pacer {
            // No bytes are charged here. The last fragment and the bytes count with the whole
            // message.
            let until = pacer.charge(fragments, 0);
            self.pause = until.map(|until| Box::pin(sleep_until(until)));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::admission::socket::LimitedSocket;

    const EMPTY_FRAGMENT: [u8; 6] = [0, 0x80, 1, 2, 3, 4];

    #[test]
    fn fragments_are_counted_in_reads_of_any_size() {
        let frames = [
            vec![0x02, 0xfe, 1, 0, 1, 2, 3, 4],
            vec![0; 256],
            EMPTY_FRAGMENT.to_vec(),
            vec![0x80, 0xff, 0, 0, 0, 0, 0, 0, 0, 9, 1, 2, 3, 4],
            vec![0; 9],
            vec![0x01, 2, 0, 0],
        ]
        .concat();
        for size in 1..=frames.len() {
            let mut counter = FragmentCounter::default();
            let counts = frames.chunks(size).map(|read| counter.count(read));
            assert_eq!(counts.sum::<usize>(), 3, "{size} bytes at a time");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn empty_fragments_are_read_at_rate_of_frames() {
        let (fragments, began) = (EMPTY_FRAGMENT.repeat(3_000), Instant::now());
        let mut socket = LimitedSocket {
            socket: &fragments[..],
            limit: FragmentLimit::new(Some(Pacer::with_burst(1_000))),
        };
        let copied = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await;
        assert_eq!(copied.ok(), Some(fragments.len() as u64));
        assert_eq!(began.elapsed().as_secs(), 20);
    }
}
