//! The roles of a shard, and the replay of the source's log entries in a standby.
//!
//! A *standby* is a cluster that copies another one, its *source*. A shard's role says whether it accepts
//! writes (primary), is being loaded, replays the source (standby), or is read-only (demoted).
//!
//! A shard of a standby has all slots of one or more shards of the source. It applies their entries
//! with their ids, clocks and times, so it gets the same bytes.
//!
//! A standby runs these steps: `Clear` empties a shard, and `Put` loads a base backup. Further
//! `Put` steps *stage* log entries of the source, which means that they store them as keys.
//! `Replay` applies and deletes these. At a promotion, `Discard` deletes the keys that only a
//! standby has, and `Activate` allows writes.
//!
//! The meta group numbers the changes of roles with an *epoch*. The helpers below return none when
//! their work is complete, and otherwise the reason why it is not. After `Partial`, the caller
//! sends the step again. `Diverged` means that the source's data does not fit the state, so only a
//! new base backup helps.
//!
//! Invariants: an entry of the source is applied once, in the order of its log; a shard that was
//! primary after its first step is never cleared, and replays nothing.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::apply::{Apply, ApplyContext, SideEffect, apply};
use crate::command::{BatchReader, Command, RoleStep, RunRoleStep, cluster_version_of};
use crate::error::CommandError;
use crate::ids::{ConversationId, Seq, SlotRange};
use crate::keys::{ROLE, SlotKeys, kind_of, slot_of};
use crate::merge::MergeState;
use crate::records::{RoleRecord, ShardRole, SourcePosition, SourceShard};
use crate::reply::RoleProgress;
use crate::view::View;

/// The number of keys after which one command stops deleting. Reads of the shard wait meanwhile.
const DELETED_KEYS_MAX: usize = 10_000;
/// The size of entries after which one command stops replaying, in bytes.
const REPLAYED_BYTES_MAX: usize = 512 << 10;

/// The positions of new timeline entries.
type StoredEntries = Vec<(ConversationId, Seq)>;

impl Apply for RunRoleStep {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<RoleProgress, CommandError> {
        let RunRoleStep { slots, epoch, step } = self;
        let known = cx.role(view);
        // The step is late, or a split has taken some of its slots away. A split takes only the
        // upper slots, so the first slot needs no check.
        if epoch < known.epoch || slots.last > cx.slots.last {
            return Ok(RoleProgress::Outdated);
        }

        // The role that follows from the step, if the present role allows the step.
        let is_of_standby = matches!(known.role, ShardRole::Standby | ShardRole::Loading);
        // The default record is that of a new shard, which has had no step. A replayed `Clear` is
        // from the source's own time as a standby, and must not delete the state here.
        let may_load = (is_of_standby || known == RoleRecord::default()) && !cx.is_replayed;
        let role = match &step {
            RoleStep::Activate { .. } => ShardRole::Primary,
            RoleStep::Demote if !is_of_standby => ShardRole::Demoted,
            RoleStep::Clear { .. } if may_load => ShardRole::Loading,
            RoleStep::Put { .. } if is_of_standby => known.role,
            RoleStep::Replay { .. } | RoleStep::Discard { .. } if is_of_standby => {
                ShardRole::Standby
            }
            // A promotion is repeated after a crash. This shard has completed it already.
            RoleStep::Discard { .. } => return Ok(done(cx)),
            _ => return Ok(RoleProgress::Outdated),
        };
        let next = RoleRecord { epoch, role };
        if next != known {
            let key = cx.role_key(cx.slots.first);
            cx.save(view, &key, &next);
            cx.role = Some(next);
        }

        let unfinished = match step {
            RoleStep::Demote => None,
            RoleStep::Activate { clock } => {
                *cx.clock = cx.clock.after(clock);
                None
            }
            RoleStep::Clear { from } => {
                let all = [(slots.key_start(), slots.key_end())];
                delete(view, all.iter().map(|(a, b)| (&a[..], &b[..])), &from)
            }
            RoleStep::Discard { from } => {
                let all = Vec::from_iter(slots.slots().map(|slot| SlotKeys(slot).of_standby()));
                delete(view, all.iter().map(|(a, b)| (&a[..], &b[..])), &from)
            }
            RoleStep::Put { pairs } => put(view, slots, &pairs),
            RoleStep::Replay { targets } => {
                // This is the first replay after a base backup has replaced the state.
                let is_loaded = known.role == ShardRole::Loading;
                let mut stored = StoredEntries::new();
                let unfinished = replay(view, cx, &targets, &mut stored);
                cx.side_effect = Some(SideEffect::Replayed { stored, is_loaded });
                unfinished
            }
        };
        Ok(unfinished.unwrap_or_else(|| done(cx)))
    }
}

fn done(cx: &ApplyContext<'_>) -> RoleProgress {
    RoleProgress::Done { clock: *cx.clock }
}

/// Deletes the keys in ascending ranges, beginning at `from`. Keeps the role. Returns none when no
/// key remains.
fn delete<'a>(
    view: &mut impl View,
    ranges: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    from: &'a [u8],
) -> Option<RoleProgress> {
    let mut keys = Vec::new();
    for (start, end) in ranges.filter(|(_, end)| from < *end) {
        if keys.len() >= DELETED_KEYS_MAX {
            break;
        }
        view.scan(start.max(from), end, false, &mut |key, _| {
            if kind_of(key) != Some(ROLE) {
                keys.push(Bytes::copy_from_slice(key));
            }
            if keys.len() < DELETED_KEYS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
    }
    for key in &keys {
        view.delete(key);
    }
    // With fewer keys than the limit, the scan has reached the end.
    let last = keys.get(DELETED_KEYS_MAX - 1)?;
    Some(RoleProgress::Partial { from: last.clone() })
}

/// Writes keys of these slots. Writes nothing if a key is of another slot, or would replace the
/// role.
fn put(view: &mut impl View, slots: SlotRange, pairs: &[(Bytes, Bytes)]) -> Option<RoleProgress> {
    let fits = |key: &[u8]| {
        slot_of(key).is_some_and(|slot| slots.contains(slot)) && kind_of(key) != Some(ROLE)
    };
    if !pairs.iter().all(|(key, _)| fits(&key[..])) {
        return Some(RoleProgress::Diverged);
    }
    for (key, value) in pairs {
        view.put(key, value);
    }
    None
}

/// Replays staged entries. Returns none when all targets are reached.
///
/// The targets are in the order of their slots. So a source shard replays its split, which creates
/// the record of the new shard, before the target of that new shard needs it.
fn replay(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    targets: &[SourcePosition],
    stored: &mut StoredEntries,
) -> Option<RoleProgress> {
    let (mut bytes, mut clock) = (0, *cx.clock);
    for target in targets {
        let keys = SlotKeys(target.slots.first);
        let is_here =
            |slots: SlotRange| cx.slots.contains(slots.first) && cx.slots.contains(slots.last);
        let source = keys.source_shard().get(view).filter(|source| {
            source.position.shard == target.shard && is_here(source.position.slots)
        });
        let Some(mut source) = source else {
            return Some(RoleProgress::Diverged);
        };

        if source.position.index < target.index {
            let unfinished = catch_up(view, cx, &mut source, target.index, &mut bytes, stored);
            cx.save(view, &keys.source_shard(), &source);
            if unfinished.is_some() {
                return unfinished;
            }
        }
        // At the same index, the shard must have the same slots as it had in the source.
        if source.position.index == target.index && source.position != *target {
            return Some(RoleProgress::Diverged);
        }
        clock = clock.after(source.clock);
    }
    // The clock moves only when all targets are reached. The search index takes it for the time
    // through which all slots are complete.
    *cx.clock = clock;
    None
}

/// Replays the entries of one source shard through an index, and adds their size to `bytes`.
/// Returns none when the index is reached. The caller saves `source`.
fn catch_up(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    source: &mut SourceShard,
    through: u64,
    bytes: &mut usize,
    stored: &mut StoredEntries,
) -> Option<RoleProgress> {
    let SourcePosition {
        shard,
        slots,
        index,
    } = source.position;
    let staged = || SlotKeys(slots.first).staged(shard.0);
    let (mut entries, mut has_more) = (Vec::new(), false);
    let range = staged().range(index + 1, through.saturating_add(1));
    range.scan(view, |entry| {
        has_more = *bytes >= REPLAYED_BYTES_MAX;
        if has_more {
            return ControlFlow::Break(());
        }
        *bytes += entry.value.len();
        entries.push((entry.id(), Bytes::copy_from_slice(entry.value)));
        ControlFlow::Continue(())
    });

    for (index, payload) in entries {
        // Only the standby's own version proves that all of its replicas know the entry's rules.
        // Its leader may not have learned of the upgrade yet, so the step is repeated.
        if cluster_version_of(&payload).is_some_and(|version| version > cx.cluster_version()) {
            return Some(RoleProgress::Outdated);
        }
        let Some(next) = replay_entry(view, cx, *source, payload, stored) else {
            return Some(RoleProgress::Diverged);
        };
        *source = next;
        source.position.index = index;
        view.delete(&staged().key(index));
    }

    if has_more {
        // Only a deletion needs `from`. A replay continues after the index in `source`.
        return Some(RoleProgress::Partial { from: Bytes::new() });
    }
    // The archive omits the entries of Raft itself, so the last staged index may be less than this.
    source.position.index = through;
    None
}

/// Applies one entry, and returns the source shard after it. Returns none and changes nothing if
/// the entry does not decode, or absorbs a shard that is not prepared here.
fn replay_entry(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    mut source: SourceShard,
    payload: Bytes,
    stored: &mut StoredEntries,
) -> Option<SourceShard> {
    let batch = BatchReader::new(payload).ok()?;
    let (at, batch_context) = (batch.at(), batch.batch_context());
    let commands = batch.collect::<Result<Vec<Command>, _>>().ok()?;

    let SourcePosition { shard, slots, .. } = source.position;
    // The commands run with the id, the slots and the clock of the source's shard.
    let mut clock = source.clock;
    let mut inner = ApplyContext::new(shard, slots, at, &mut clock)
        .with_merge_state(source.merges)
        .with_batch_context(batch_context)
        .without_deliveries();
    inner.is_replayed = true;

    // The source's splits and merges change no shard here, only the records of the source's shards.
    for command in commands {
        match apply(view, &mut inner, command).side_effect {
            Some(SideEffect::Split { new_shard, at, .. }) => {
                let position = SourcePosition {
                    shard: new_shard,
                    slots: slots.split(at)?.1,
                    index: 0,
                };
                let new = SourceShard {
                    position,
                    clock: *inner.clock,
                    merges: MergeState::default(),
                };
                cx.save(view, &SlotKeys(at).source_shard(), &new);
            }
            Some(SideEffect::CommitMerge {
                merge_id,
                slots: absorbed,
                ..
            }) => {
                if !cx.slots.contains(absorbed.last) {
                    return None;
                }
                let key = SlotKeys(absorbed.first).source_shard();
                let right = key.get(view)?;
                if right.merges.prepared_by != Some(merge_id) {
                    return None;
                }
                view.delete(&key);
                *inner.clock = inner.clock.after(right.clock);
            }
            Some(other) => stored.extend(other.first_stored()),
            None => {}
        }
    }

    (source.position.slots, source.merges) = (inner.slots, inner.merge_state);
    source.clock = *inner.clock;
    Some(source)
}
