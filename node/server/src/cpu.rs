//! The processor time of this process.

/// Linux counts in hundredths of a second in `/proc`.
const TICK_MS: u64 = 10;

/// The processor time of all threads since the start, in milliseconds; `None` without `/proc`.
pub fn used_ms() -> Option<u64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program may contain spaces. The 12th field after it is `utime`.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut next = || fields.next()?.parse::<u64>().ok();
    Some((next()? + next()?) * TICK_MS)
}
