//! The record of the last applied entry and the membership, which a state machine stores together
//! with its state.
//!
//! After a restart, Raft learns from this record where applying continues. The log may be purged
//! beyond the last membership entry, so the record must have the membership, too.
//!
//! Invariant: the log id of the membership ≤ the last applied log id.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use carillon_types::ids::LogPosition;
use openraft::impls::leader_id_adv::LeaderId;

use crate::codec::{self, CodecError};
use crate::types::{
    LogId, Membership, RaftReplica, ReplicaNode, SnapshotMeta, StoredMembership, learners,
    position_of, voters,
};

/// The first byte of the encoding. Disks and snapshots have it, and `decode` rejects any other.
const VERSION: u8 = 1;

/// The position of a replica's state: the last applied entry, and the membership at that entry.
///
/// A [`crate::Machine`] stores the encoded record in the same atomic write as the state that it
/// describes, and adds it to snapshots. The record is opaque to the machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedRecord {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl AppliedRecord {
    /// Returns the encoded record.
    pub fn encode(&self) -> Bytes {
        codec::encoded(|buffer| {
            buffer.put_u8(VERSION);
            codec::put_log_id_option(buffer, self.last.as_ref());
            codec::put_stored_membership(buffer, &self.membership);
        })
    }

    /// Returns the record of a new group whose voters all start with the same existing state, as
    /// after the split of a shard.
    /// Replicas that start from it need no [`Group::initialize`](crate::Group::initialize). The
    /// group behaves as if it had one entry, its membership, which is applied and purged.
    /// All replicas must pass the same voters, and at least one.
    #[must_use]
    pub fn beginning(voters: &[RaftReplica]) -> AppliedRecord {
        // Term 0 precedes every election, so all real entries sort after this one.
        let no_leader = LeaderId {
            term: 0,
            node_id: 0,
        };
        let first = LogId::new(no_leader, 0);
        let ids = voters.iter().map(|voter| voter.replica.0).collect();
        let nodes: BTreeMap<u64, ReplicaNode> = voters
            .iter()
            .map(|voter| {
                let node = voter.node.0;
                (voter.replica.0, ReplicaNode { node })
            })
            .collect();
        // The list has one set of voters. A second one exists only during a change of voters.
        let membership = Membership::new(vec![ids], nodes);
        let membership = membership.expect("every voter has a node");
        AppliedRecord {
            last: Some(first),
            membership: StoredMembership::new(Some(first), membership),
        }
    }

    /// Decodes the output of [`AppliedRecord::encode`].
    pub fn decode(mut bytes: Bytes) -> Result<AppliedRecord, CodecError> {
        match codec::get_u8(&mut bytes)? {
            VERSION => {}
            tag => {
                return Err(CodecError::Tag {
                    what: "applied record version",
                    tag,
                });
            }
        }
        let last = codec::get_log_id_option(&mut bytes)?;
        let membership = codec::get_stored_membership(&mut bytes)?;
        codec::end(&bytes, "applied record")?;
        Ok(AppliedRecord { last, membership })
    }

    /// The last applied entry, or `None` before the first one.
    pub fn position(&self) -> Option<LogPosition> {
        self.last.as_ref().map(position_of)
    }

    /// The voters as of this record.
    pub fn voters(&self) -> Vec<RaftReplica> {
        voters(self.membership.membership())
    }

    /// The learners as of this record.
    pub fn learners(&self) -> Vec<RaftReplica> {
        learners(self.membership.membership())
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
        }
    }

    pub(crate) fn of_meta(meta: &SnapshotMeta) -> AppliedRecord {
        AppliedRecord {
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
        }
    }
}
