//! Counts of the engine's reads and writes.
//!
//! Besides the exported metrics, each thread counts its slow reads. The shard compares
//! [`slow_reads`] before and after a batch, and reads ahead in parallel only while the disk is
//! slow.

use std::cell::Cell;
use std::time::Duration;

use carillon_metrics::{Counter, Family, Histogram, exponential_buckets, metrics};

/// A read that takes longer has waited for the disk. One from the page cache takes a fraction of it.
const SLOW_READ_MIN: Duration = Duration::from_micros(200);

thread_local! {
    static SLOW_READS: Cell<u64> = const { Cell::new(0) };
}

metrics! {
    /// The metrics of a store.
    pub struct StoreMetrics {
        reads: Family<Counter> = ("state_reads",
            "Reads of RocksDB for commands, queries and jobs: lookups (get), and the seeks and steps of scans", ["kind"]);
        writes: Family<Counter> = ("state_writes",
            "Keys written to RocksDB", ["kind"]);
        pub(crate) cache_misses: Counter = ("state_cache_misses",
            "Lookups that missed all caches of the node, and read a table file");
        pub(crate) read_duration: Histogram = ("state_read_duration_seconds",
            "Duration of the lookups that read a table file", exponential_buckets(25e-6, 2.0, 16));
    }
    unregistered {
        pub(crate) gets: Counter = reads.with(["get"]);
        pub(crate) seeks: Counter = reads.with(["seek"]);
        pub(crate) steps: Counter = reads.with(["step"]);
        pub(crate) puts: Counter = writes.with(["put"]);
        pub(crate) deletes: Counter = writes.with(["delete"]);
        pub(crate) appends: Counter = writes.with(["append"]);
    }
}

/// The number of lookups and seeks in which this thread has waited for the disk.
pub fn slow_reads() -> u64 {
    SLOW_READS.get()
}

pub(crate) fn count_if_slow(read: Duration) {
    SLOW_READS.set(slow_reads() + u64::from(read >= SLOW_READ_MIN));
}
