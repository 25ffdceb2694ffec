//! Decides which `ImShard` objects to write and to delete. Pure.
//!
//! An `ImShard` only shows the state of one shard in `kubectl get imshards`. The reconciler passes
//! the cluster's report and the cached objects to [`changes`]. Sizes change all the time, so an
//! object keeps its size until the difference is large.
//!
//! Invariants:
//! * Nothing is written while the shards stay as they are.
//! * While the cluster does not answer, no object is deleted, and none claims a state.

use std::collections::BTreeMap;

use carillon_crds::shard::{ImShardSpec, ImShardStatus, ShardState};
use carillon_crds::{ImShard, quantity};
use carillon_operator_plan::Uid;
use kube::ResourceExt as _;
use serde_json::json;

use crate::build::Context;
use crate::build::kinds::{Object, SHARD};
use crate::cluster::ShardReport;
use crate::ownership::{self, Ownership};

/// Maximum number of requests for the shards in one reconciliation. The next one continues.
const CHANGES_MAX: usize = 32;
/// A size is renewed after a change of more than one part in this many.
const SIZE_PARTS: u64 = 10;
/// It is not renewed for this change or less, which its rounding may cause.
const SIZE_CHANGE_BYTES_MIN: u64 = 1 << 20;

/// A request that brings an `ImShard` up to date.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    Write(Object),
    Delete { name: String, uid: Uid },
}

/// The number has a fixed width, so that kubectl lists the shards in its order.
fn name(cluster: &str, shard_id: u32) -> String {
    format!("{cluster}-{shard_id:04}")
}

fn write(context: &Context<'_>, spec: &ImShardSpec, status: &ImShardStatus) -> Change {
    let name = name(context.name, spec.shard_id);
    let metadata = context.metadata(&name);
    let rest = json!({"spec": spec, "status": status});
    Change::Write(Object::new(SHARD, name, metadata, rest))
}

/// The status of a shard, with the size of `before` if that is close enough.
fn status(shard: &ShardReport, before: Option<&ImShardStatus>) -> ImShardStatus {
    let is_close = |size: &&String| {
        quantity::bytes(size).is_some_and(|bytes| {
            let change_max = (bytes / SIZE_PARTS).max(SIZE_CHANGE_BYTES_MIN);
            // The size of an unavailable shard may be missing, if none of its replicas has answered.
            shard.status.state == ShardState::Unavailable
                || bytes.abs_diff(shard.size_bytes) <= change_max
        })
    };
    let size = before.map(|before| &before.size).filter(is_close);
    ImShardStatus {
        size: size.unwrap_or(&shard.status.size).clone(),
        ..shard.status.clone()
    }
}

/// Returns the next requests. `reported` is `None` if the cluster does not answer.
pub fn changes(
    context: &Context<'_>,
    reported: Option<&[ShardReport]>,
    stored: &[&ImShard],
) -> Vec<Change> {
    let is_owned =
        |shard: &ImShard| ownership::of(context.cluster, &shard.metadata) == Ownership::Owned;

    // Without an answer, only set the state of each object to Unknown.
    let Some(reported) = reported else {
        let owned = stored.iter().copied().filter(|shard| is_owned(shard));
        let marked = owned.filter_map(|shard| {
            let mut status = shard.status.clone()?;
            let before = std::mem::replace(&mut status.state, ShardState::Unknown);
            // `write` derives the name from the ID. For an object with another name it would write
            // a different object, again and again.
            let has_its_name = shard.name_any() == name(context.name, shard.spec.shard_id);
            (before != status.state && has_its_name).then(|| write(context, &shard.spec, &status))
        });
        return marked.take(CHANGES_MAX).collect();
    };

    let stored = stored.iter().map(|shard| (shard.name_any(), *shard));
    let mut stored: BTreeMap<String, &ImShard> = stored.collect();
    let (mut created, mut updated) = (Vec::new(), Vec::new());
    for shard in reported {
        let spec = ImShardSpec {
            cluster: context.name.to_owned(),
            shard_id: shard.shard_id,
        };
        let before = stored.remove(&name(context.name, shard.shard_id));
        let status = status(shard, before.and_then(|before| before.status.as_ref()));
        let is_current = |before: &ImShard| {
            is_owned(before) && before.spec == spec && before.status.as_ref() == Some(&status)
        };
        let list = match before {
            None => &mut created,
            Some(before) if is_current(before) => continue,
            // This also takes over an object that a deleted ImCluster of this name has left.
            Some(_) => &mut updated,
        };
        if list.len() < CHANGES_MAX {
            list.push(write(context, &spec, &status));
        }
    }

    // The remaining objects are of shards that no longer exist, such as after a merge.
    // A foreign one belongs to something else and stays. One that has only our labels is deleted,
    // too.
    let merged = stored.into_iter().filter(|(_, shard)| {
        !matches!(
            ownership::of(context.cluster, &shard.metadata),
            Ownership::Foreign(_)
        )
    });
    let deleted = merged.map(|(name, shard)| Change::Delete {
        name,
        uid: Uid(shard.uid().unwrap_or_default()),
    });
    // Updates come last: they may never end, and would keep the others waiting.
    let all = deleted.chain(created).chain(updated);
    all.take(CHANGES_MAX).collect()
}
