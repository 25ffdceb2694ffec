//! How many streams a node holds, and how long they take to leave it. The node sets its limits from
//! these figures, and its supervisors set their timeouts.

use std::time::Duration;

/// A node that drains or stops disconnects at least this many streams a second.
pub const DRAIN_STREAMS_PER_S_MIN: u32 = 200;
/// No default limit of streams exceeds this. So a supervisor that does not know a node's memory
/// still knows its longest stop. The systemd unit and compose.yaml depend on this value.
pub const DEFAULT_STREAMS_MAX: u32 = 500_000;

/// Streams get half of the memory, less this many bytes for the program and its work.
const PROGRAM_BYTES: u64 = 128 << 20;
/// The memory of the largest kind of device in docs/operate/sizing.md: gRPC with TLS.
const STREAM_BYTES: u64 = 46 << 10;
/// No lack of memory reduces the number of connections or streams below this.
const STREAMS_MIN: u32 = 768;

/// The number of streams, and of connections, that fit into a node with this much memory.
pub fn streams_in(memory_bytes: u64) -> u32 {
    let streams = (memory_bytes / 2).saturating_sub(PROGRAM_BYTES) / STREAM_BYTES;
    u32::try_from(streams).unwrap_or(u32::MAX).max(STREAMS_MIN)
}

/// The longest time that this many streams add to a drain or a stop.
pub fn disconnect_time_max(streams: u32) -> Duration {
    Duration::from_secs(streams.div_ceil(DRAIN_STREAMS_PER_S_MIN).into())
}
