//! Splits and merges of shards, and commands that do not change the state.
//!
//! A shard owns a range of slots, and a split or a merge only changes that range here. A merge has two
//! steps: the right shard stops its writes ([`PrepareMerge`]), and then its left neighbour takes over its
//! slots ([`CommitMerge`]).
//!
//! The node does the rest when it gets the side effect. Each command may arrive late or twice, and
//! then does nothing and succeeds. Merge ids grow: `seen` is the last merge that was prepared or
//! rolled back here, and `absorbed` the last one that was committed here.

use crate::apply::{Apply, ApplyContext, SideEffect};
use crate::command::{Checksum, CommitMerge, NextVersion, PrepareMerge, RollbackMerge, Split};
use crate::error::CommandError;
use crate::records::RoleRecord;
use crate::view::View;

impl Apply for Split {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let Split {
            new_shard,
            at,
            replicas,
        } = self;
        // After this split, `at` is outside the range, so a repetition does nothing.
        if let Some((before, _)) = cx.slots.split(at) {
            // The role is stored in a shard's first slot, so the new shard needs a copy.
            // It says whether the shard accepts writes, or belongs to a standby or a demoted
            // cluster. A missing record means the default, which accepts writes.
            let role = cx.role(view);
            if role != RoleRecord::default() {
                let key = cx.role_key(at);
                cx.save(view, &key, &role);
            }
            cx.slots = before;
            cx.side_effect = Some(SideEffect::Split {
                new_shard,
                at,
                replicas,
            });
        }
        Ok(())
    }
}

impl Apply for PrepareMerge {
    fn apply(self, _view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let merge_state = &mut cx.merge_state;
        // Ignore a late command of a merge that was already rolled back.
        if self.merge_id > merge_state.seen {
            merge_state.prepared_by = Some(self.merge_id);
            merge_state.seen = self.merge_id;
        }
        Ok(())
    }
}

impl Apply for RollbackMerge {
    fn apply(self, _view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let merge_state = &mut cx.merge_state;
        // An equal id is the prepared merge. A larger one has overtaken its `PrepareMerge`, which
        // `seen` then stops.
        if self.merge_id >= merge_state.seen {
            merge_state.prepared_by = None;
            merge_state.seen = self.merge_id;
        }
        Ok(())
    }
}

impl Apply for CommitMerge {
    fn apply(self, _view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let CommitMerge {
            merge_id,
            shard,
            slots,
        } = self;

        // The slots alone would not detect a late repetition: a later split may have made them a
        // neighbour again.
        if merge_id > cx.merge_state.absorbed
            && let Some(joined) = cx.slots.joined(slots)
        {
            cx.slots = joined;
            cx.merge_state.absorbed = merge_id;
            cx.side_effect = Some(SideEffect::CommitMerge {
                merge_id,
                shard,
                slots,
            });
        }
        Ok(())
    }
}

impl Apply for Checksum {
    fn apply(self, _view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        // This command is alone in its log entry, so all replicas compute the checksum of the same
        // state.
        let nonce = self.nonce;
        cx.side_effect = Some(SideEffect::ChecksumRequested { nonce });
        Ok(())
    }
}

// Upgrade tests use it as a command that needs a newer cluster version. It has no effect.
impl Apply for NextVersion {
    fn apply(self, _view: &mut impl View, _cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        Ok(())
    }
}
