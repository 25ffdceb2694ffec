//! Ordered reads of committed state, with or without the changes of a batch.
//!
//! These functions read only the *engine* (RocksDB). The caller must first write the shard's
//! commits that are still in memory, or pass them to [`overlaid`]. A read error does not return: it
//! unwinds or ends the process, because a caller would mistake it for the end of the range.
//!
//! A key begins with its *slot* (two bytes) and its *kind* (one byte). Keys with the same three
//! bytes are close together, so steps of an iterator often reach them faster than a seek.

use std::cmp::Ordering;
use std::ops::ControlFlow;
use std::time::Instant;

use bytes::Bytes;
use carillon_log::may_block;
use rocksdb::DBRawIterator;

use crate::engine::{Engine, PinnedSnapshot};
use crate::metrics::count_if_slow;
use crate::owner_filter::{OwnerRange, SLOT_AND_KIND_BYTES};

/// Maximum number of keys over which an iterator steps to the next range, before it seeks. A seek
/// searches each memtable and each file of level 0, and a step only moves one of them.
const STEPS_BEFORE_SEEK: usize = 12;
/// Minimum number of ascending keys of one slot and kind for which a scan is faster than lookups.
const SCANNED_KEYS_MIN: usize = 12;
/// Number of other keys that this scan may pass for each key that it has answered.
const STEPS_PER_KEY: usize = 3;

/// The keys to visit: those in `[from, to)`.
#[derive(Clone, Copy)]
pub(crate) struct ScanRange<'a> {
    pub(crate) from: &'a [u8],
    pub(crate) to: &'a [u8],
    /// Visits the keys from the last to the first.
    pub(crate) reverse: bool,
}

/// A changed key of a batch with its new value, or `None` if the key is deleted.
pub(crate) type KeyChange<'a> = (&'a [u8], Option<&'a [u8]>);

type ScanCallback<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Runs `scan` with an iterator at the start of `range`. The second argument counts its steps.
fn with_iterator(
    engine: &Engine,
    snapshot: Option<&PinnedSnapshot>,
    range: ScanRange<'_>,
    scan: impl FnOnce(&mut DBRawIterator<'_>, &mut u64) -> ControlFlow<()>,
) -> ControlFlow<()> {
    if range.from >= range.to {
        return ControlFlow::Continue(());
    }
    may_block(|| {
        let mut iterator = match OwnerRange::new(range.from, range.to) {
            Some(owner) if !range.reverse => engine.iterate_owner(owner, snapshot),
            // `true`: the blocks that the scan reads enter the block cache.
            _ => engine.iterate(range.from, range.to, snapshot, true),
        };
        let started = Instant::now();
        if range.reverse {
            iterator.seek_to_last();
        } else {
            iterator.seek_to_first();
        }
        count_if_slow(started.elapsed());
        let mut steps = 0;
        let flow = scan(&mut iterator, &mut steps);
        engine.metrics.seeks.inc();
        engine.metrics.steps.inc_by(steps);
        // After an error the iterator has no item, as at its end. Only the status tells them apart.
        if let Err(error) = iterator.status() {
            engine.fail_read("a scan", error);
        }
        flow
    })
}

/// Visits committed keys, of `snapshot` if given. See [`Engine::fail_read`] for errors.
pub(crate) fn committed(
    engine: &Engine,
    snapshot: Option<&PinnedSnapshot>,
    range: ScanRange<'_>,
    visit: ScanCallback<'_>,
) -> ControlFlow<()> {
    with_iterator(engine, snapshot, range, |iterator, steps| {
        while let Some((key, value)) = iterator.item() {
            visit(key, value)?;
            *steps += 1;
            if range.reverse {
                iterator.prev();
            } else {
                iterator.next();
            }
        }
        ControlFlow::Continue(())
    })
}

/// Visits the committed keys of ascending ranges. A new iterator costs more than a seek, so all
/// ranges share one. A range that it has already reached needs no seek.
/// The ranges must not overlap, because the iterator never moves back.
pub(crate) fn committed_ranges(
    engine: &Engine,
    snapshot: Option<&PinnedSnapshot>,
    ranges: &[(&[u8], &[u8])],
    visit: ScanCallback<'_>,
) {
    let (Some(&(start, _)), Some(&(_, end))) = (ranges.first(), ranges.last()) else {
        return;
    };
    let all = ScanRange {
        from: start,
        to: end,
        reverse: false,
    };
    let _ = with_iterator(engine, snapshot, all, |iterator, steps| {
        for &(from, to) in ranges {
            for _ in 0..STEPS_BEFORE_SEEK {
                if !iterator.key().is_some_and(|key| is_near_before(key, from)) {
                    break;
                }
                *steps += 1;
                iterator.next();
            }
            if iterator.key().is_some_and(|key| key < from) {
                engine.metrics.seeks.inc();
                iterator.seek(from);
            }
            while let Some((key, value)) = iterator.item().filter(|(key, _)| *key < to) {
                visit(key, value)?;
                *steps += 1;
                iterator.next();
            }
        }
        ControlFlow::Continue(())
    });
}

/// Whether a key is before another one, and has the same slot and kind. Few keys may be between them.
fn is_near_before(key: &[u8], later: &[u8]) -> bool {
    key < later && key.get(..SLOT_AND_KIND_BYTES) == later.get(..SLOT_AND_KIND_BYTES)
}

/// The committed values of keys. One scan answers neighbours, and the other keys are looked up.
/// The keys may repeat and have any order. The values have the same order.
pub(crate) fn committed_values(engine: &Engine, keys: &[&[u8]]) -> Vec<Option<Bytes>> {
    let (mut values, mut rest) = (Vec::with_capacity(keys.len()), Vec::new());
    for run in keys.chunk_by(|key, next| is_near_before(key, next)) {
        let end = values.len() + run.len();
        if run.len() >= SCANNED_KEYS_MIN {
            values.extend(first_values(engine, run));
        }
        // The keys that no scan has answered get a placeholder now, and a lookup below.
        rest.extend(values.len()..end);
        values.resize(end, None);
    }

    if !rest.is_empty() {
        for (at, value) in rest
            .iter()
            .zip(engine.get_many(rest.iter().map(|at| keys[*at])))
        {
            values[*at] = value;
        }
    }
    values
}

/// Scans for the values of ascending keys. Stops early if too many other keys are between them.
/// The result then has the values of only the first keys.
fn first_values(engine: &Engine, keys: &[&[u8]]) -> Vec<Option<Bytes>> {
    let (mut values, mut steps) = (Vec::with_capacity(keys.len()), 0);
    // The last key with a zero byte is its direct successor. So the scan includes the last key and
    // nothing after it, which keeps `values.len()` a valid index in the callback.
    let (from, to, reverse) = (keys[0], &[keys[keys.len() - 1], &[0]].concat(), false);
    let flow = committed(
        engine,
        None,
        ScanRange { from, to, reverse },
        &mut |key, value| {
            // The scan has passed these wanted keys, so they do not exist.
            while keys[values.len()] < key {
                values.push(None);
            }
            if keys[values.len()] == key {
                values.push(Some(Bytes::copy_from_slice(value)));
            } else if steps < STEPS_PER_KEY * (values.len() + 1) {
                steps += 1;
            } else {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        },
    );
    // A scan that has reached its end proves that the remaining keys do not exist.
    if flow.is_continue() {
        values.resize(keys.len(), None);
    }
    values
}

/// Visits committed keys combined with the changes of a batch. `changed` has the changes in the
/// range, each key once, in any order.
pub(crate) fn overlaid(
    engine: &Engine,
    mut changed: Vec<KeyChange<'_>>,
    range: ScanRange<'_>,
    visit: ScanCallback<'_>,
) {
    let order = |a: &[u8], b: &[u8]| if range.reverse { b.cmp(a) } else { a.cmp(b) };
    changed.sort_unstable_by(|a, b| order(a.0, b.0));
    let mut changed = changed.into_iter().peekable();
    let flow = committed(engine, None, range, &mut |key, value| {
        // First visit the changes up to this key. A change of the key itself replaces or hides it.
        while let Some(&(changed_key, new_value)) = changed.peek() {
            let relation = order(changed_key, key);
            if relation == Ordering::Greater {
                break;
            }
            changed.next();
            if let Some(new_value) = new_value {
                visit(changed_key, new_value)?;
            }
            if relation == Ordering::Equal {
                return ControlFlow::Continue(());
            }
        }
        visit(key, value)
    });
    if flow.is_break() {
        return;
    }

    // The remaining changes come after the last committed key.
    for (key, value) in changed {
        if let Some(value) = value
            && visit(key, value).is_break()
        {
            return;
        }
    }
}
