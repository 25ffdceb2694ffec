//! Detects a node that runs on an old copy of its data, or twice.
//!
//! A node votes and confirms entries only after a batch of its log is durable. So the number of its
//! last batch, its watermark, covers all that it has promised. It sends the watermark ahead of its
//! Raft messages, and its peers store it. When two nodes connect, each checks that the other's log,
//! and its own, still has what the other has seen. Active Directory detects a "USN rollback" in the
//! same way.
//!
//! An old copy writes other batches under the same numbers. So a watermark also names the process
//! that wrote the batch, and a log remembers where each of its last processes ended.
//!
//! Owner of the state: the node's log, in groups that are no shards and have no entries. Their vote and
//! committed values hold these records. The watermarks of peers go to disk with the log's next batch,
//! and cause no write.
//!
//! A *batch* is one write of the log, which all Raft groups of a node share. The *state store* is
//! the database with the applied state. A *link* is an open connection between two nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use carillon_codec::{Decode, DecodeError, Encode, Record};
use carillon_core::ids::NodeId;
use carillon_log::{GroupId, LogEngine, LogError};
use carillon_process::damage::Damage;
use carillon_raft::LogRecord;
use carillon_store::{Store, StoreError};
use parking_lot::Mutex;
use tonic::metadata::{MetadataMap, MetadataValue};

/// The group whose vote is the [`BootHistory`], and whose committed value is the [`StateVersion`].
/// Shards have smaller ids. Each larger one has a [`PeerRecord`] as its committed value.
const OWN_GROUP: GroupId = GroupId(1 << 16);
/// The key of the state store's record with a watermark of its log, which binds the two.
const WATERMARK_RECORD: &[u8] = b"watermark";
const HANDSHAKE_KEY: &str = "carillon-handshake-bin";
/// Maximum number of processes that a log remembers. Each handshake carries them all. A rollback
/// that concerns only the batches of earlier processes is not detected.
const BOOTS_MAX: usize = 32;

/// A durable batch of a node's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Decode, Encode)]
pub struct Watermark {
    /// The random number of the process that wrote the batch.
    pub boot_id: u64,
    /// The number of the batch.
    pub sequence: u64,
}

impl Record for Watermark {
    const NAME: &'static str = "watermark";
}

/// The batches of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Decode, Encode)]
struct BootHistory {
    /// The last batch of each process, oldest first.
    ends: Vec<Watermark>,
    /// The end of the last process that has left `ends`. The batches through this one cannot be
    /// checked, so they pass with any boot id.
    evicted_through: u64,
}

impl Record for BootHistory {
    const NAME: &'static str = "history of processes";
}

impl BootHistory {
    fn last(&self) -> Watermark {
        self.ends.last().copied().unwrap_or_default()
    }

    /// Whether this log has the batch: the same process has written at least that far.
    fn contains(&self, batch: Watermark) -> bool {
        let covers =
            |end: &Watermark| end.boot_id == batch.boot_id && batch.sequence <= end.sequence;
        batch.sequence <= self.evicted_through || self.ends.iter().any(covers)
    }

    /// Checks the last process against the last watermark that a peer has from its node.
    /// `is_connected` says whether the process of that watermark has a link to the peer.
    fn check(&self, seen: Option<Watermark>, is_connected: bool) -> Result<(), Conflict> {
        match seen {
            // Another process of this node has a link. Test this first: a second copy of a running
            // node must not count as damaged data.
            Some(seen) if is_connected && seen.boot_id != self.last().boot_id => {
                Err(Conflict::Duplicate)
            }
            Some(seen) if !self.contains(seen) => Err(Conflict::Rollback(seen.sequence)),
            _ => Ok(()),
        }
    }

    /// Sets the last batch of the last process.
    fn through(mut self, sequence: u64) -> Self {
        if let Some(last) = self.ends.last_mut() {
            last.sequence = sequence;
        }
        self
    }

    fn push(&mut self, start: Watermark) {
        if self.ends.len() >= BOOTS_MAX {
            self.evicted_through = self.ends.remove(0).sequence;
        }
        self.ends.push(start);
    }
}

/// The version of the state store's record of replicas, which says to which replica each Raft log
/// belongs. An older record would give a log to the wrong replica.
#[derive(Decode, Encode)]
struct StateVersion(u64);

impl Record for StateVersion {
    const NAME: &'static str = "version of the state";
}

#[derive(Decode, Encode)]
struct PeerRecord {
    peer: NodeId,
    watermark: Watermark,
}

impl Record for PeerRecord {
    const NAME: &'static str = "watermark of a peer";
}

/// What a node tells a peer when they connect.
#[derive(Debug, Clone, PartialEq, Eq, Decode, Encode)]
pub struct Handshake {
    /// The node that the sender expects. Another one may have its address by now.
    receiver: NodeId,
    /// The sender's log.
    history: BootHistory,
    /// The last watermark that the sender has from the receiver's node.
    seen: Option<Watermark>,
    /// The process of that watermark has a link to the sender.
    is_connected: bool,
}

impl Record for Handshake {
    const NAME: &'static str = "handshake";
}

impl Handshake {
    /// Adds the handshake to the metadata of a request, a response or an error.
    pub fn add_to(&self, metadata: &mut MetadataMap) {
        metadata.insert_bin(HANDSHAKE_KEY, MetadataValue::from_bytes(&self.encoded()));
    }

    /// The handshake in this metadata, if it has a valid one.
    pub fn of(metadata: &MetadataMap) -> Option<Self> {
        Self::decode(&metadata.get_bin(HANDSHAKE_KEY)?.to_bytes().ok()?).ok()
    }
}

/// Why a process must not take part as its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// Another process is connected as this node. After a power cut that may last some seconds.
    #[error("another process runs as this node")]
    Duplicate,
    /// The peer expects this other node at the address.
    #[error("it has the address of node {0}")]
    OtherNode(NodeId),
    /// The log lacks the batch with this number, which a peer has seen.
    #[error("its data is an old copy: batch {0} of its log was durable, and is gone")]
    Rollback(u64),
}

/// Why the log and the state store cannot be used together.
#[derive(Debug, thiserror::Error)]
pub enum WatermarkError {
    /// They do not belong together.
    #[error(transparent)]
    Damage(#[from] Damage),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A record has a correct checksum, but an unknown form.
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// The watermarks of this node and of its peers.
pub struct Watermarks {
    log: LogEngine<LogRecord>,
    /// As of the start of this process.
    history: BootHistory,
    /// For each peer: the group of the log that stores its record, and its last watermark.
    peers: Mutex<BTreeMap<NodeId, (GroupId, Watermark)>>,
}

impl Watermarks {
    /// Checks that the log and the state store belong together, and records the start of this
    /// process in both. Blocks until that is durable. `state_version` is the version in the store,
    /// see [`Self::set_state_version`]. With `accepts_data_loss`, this process passes all checks for
    /// old data, also those of its peers.
    ///
    /// # Errors
    /// [`WatermarkError`].
    pub fn open(
        log: LogEngine<LogRecord>,
        store: &Store,
        state_version: u64,
        accepts_data_loss: bool,
    ) -> Result<Self, WatermarkError> {
        let (own, sequence) = (log.group(OWN_GROUP), log.durable_sequence());
        let history: Option<BootHistory> = decoded(own.vote())?;
        // The stored history has only the start of the previous process. The log's end is where it
        // ended.
        let mut history = history.unwrap_or_default().through(sequence);
        let required = decoded(own.committed())?.map_or(0, |StateVersion(version)| version);
        // The batch that the state store has recorded at the last start. The log must still have
        // it.
        let bound: Option<Watermark> = decoded(store.meta_get(WATERMARK_RECORD)?)?;

        let damage = match bound {
            // Each start writes the record before its history. So a history without it means that
            // the store was lost.
            None if !history.ends.is_empty() => Some("the state is missing"),
            Some(bound) if !history.contains(bound) => {
                Some("the Raft log is missing, or is not the one of the state")
            }
            _ => (state_version < required).then_some("the state is older than the Raft log"),
        };
        if let Some(damage) = damage.filter(|_| !accepts_data_loss) {
            return Err(Damage(damage.to_owned()).into());
        }

        if bound.is_none() {
            // A crash after the next write must not look like a missing state.
            store.meta_put(WATERMARK_RECORD, &Watermark::default().encoded())?;
        }

        // Record this process in the log first: the state store must never name a batch that the log lacks.
        let boot_id = rand::random();
        history.push(Watermark { boot_id, sequence });
        own.save_committed(StateVersion(state_version).encoded())?;
        let (done, durable) = std::sync::mpsc::sync_channel(1);
        own.save_vote(history.encoded(), move |result| _ = done.send(result))?;
        durable.recv().unwrap_or(Err(LogError::Closed))?;
        let sequence = log.durable_sequence();
        store.meta_put(WATERMARK_RECORD, &Watermark { boot_id, sequence }.encoded())?;

        if accepts_data_loss {
            // Every batch passes now. This follows the write, so it holds only for this process.
            history.evicted_through = u64::MAX;
        }

        let mut peers = BTreeMap::new();
        for group in log.groups().into_iter().filter(|id| *id > OWN_GROUP) {
            if let Some(PeerRecord { peer, watermark }) = decoded(log.group(group).committed())? {
                peers.insert(peer, (group, watermark));
            }
        }
        Ok(Self {
            log,
            history,
            peers: Mutex::new(peers),
        })
    }

    /// The watermark of this node now.
    pub fn own(&self) -> Watermark {
        Watermark {
            sequence: self.log.durable_sequence(),
            ..self.history.last()
        }
    }

    /// Records that the store has made this version of its records durable. From the log's next
    /// batch on, an older one is damage.
    pub fn set_state_version(&self, version: u64) {
        self.save(OWN_GROUP, StateVersion(version).encoded());
    }

    /// The handshake for a peer. `is_connected` says whether this node has a link to it.
    pub fn handshake(&self, peer: NodeId, is_connected: bool) -> Handshake {
        Handshake {
            receiver: peer,
            history: self.history(),
            seen: self.peers.lock().get(&peer).map(|(_, seen)| *seen),
            is_connected,
        }
    }

    /// Checks this node, `me`, against what a peer has seen of it.
    ///
    /// # Errors
    /// [`Conflict`].
    pub fn check_own(&self, me: NodeId, handshake: &Handshake) -> Result<(), Conflict> {
        if handshake.receiver != me {
            return Err(Conflict::OtherNode(handshake.receiver));
        }
        self.history().check(handshake.seen, handshake.is_connected)
    }

    /// Checks a peer against what this node has seen of it. From now on only the peer's present
    /// process counts as its node. Returns its boot id.
    ///
    /// # Errors
    /// [`Conflict`]. A handshake that later watermarks have overtaken fails, too: connect again.
    pub fn admit(
        &self,
        peer: NodeId,
        is_connected: bool,
        handshake: &Handshake,
    ) -> Result<u64, Conflict> {
        let (mut peers, watermark) = (self.peers.lock(), handshake.history.last());
        let known = peers.get(&peer).copied();
        let seen = known.map(|(_, seen)| seen);
        // A further connection of the admitted process. Its watermarks may be newer than this
        // handshake, so a check would mistake it for an old copy.
        if is_connected && seen.is_some_and(|seen| seen.boot_id == watermark.boot_id) {
            return Ok(watermark.boot_id);
        }
        handshake.history.check(seen, is_connected)?;

        // A new peer gets the first free group.
        let mut group = known.map_or(GroupId(OWN_GROUP.0 + 1), |(group, _)| group);
        while known.is_none() && peers.values().any(|(used, _)| *used == group) {
            group.0 += 1;
        }
        peers.insert(peer, (group, watermark));
        self.save(group, PeerRecord { peer, watermark }.encoded());
        Ok(watermark.boot_id)
    }

    /// Records a watermark of a peer. Returns false unless it is from the process that was admitted
    /// last.
    #[must_use]
    pub fn advance(&self, peer: NodeId, watermark: Watermark) -> bool {
        let mut peers = self.peers.lock();
        let known = peers.get_mut(&peer);
        let Some((group, seen)) = known.filter(|(_, seen)| seen.boot_id == watermark.boot_id)
        else {
            return false;
        };
        if seen.sequence < watermark.sequence {
            *seen = watermark;
            self.save(*group, PeerRecord { peer, watermark }.encoded());
        }
        true
    }

    /// Frees the groups of removed nodes for new ones. A stored record stays until a new peer
    /// overwrites it.
    pub fn remove_peers(&self, is_removed: impl Fn(NodeId) -> bool) {
        self.peers.lock().retain(|peer, _| !is_removed(*peer));
    }

    fn history(&self) -> BootHistory {
        self.history.clone().through(self.log.durable_sequence())
    }

    fn save(&self, group: GroupId, value: Bytes) {
        // Only a log that has stopped rejects this, and the node promises nothing more then.
        let _ = self.log.group(group).save_committed(value);
    }
}

fn decoded<R: Record>(bytes: Option<Bytes>) -> Result<Option<R>, DecodeError> {
    bytes.map(|bytes| R::decode(&bytes)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(boot_id: u64, sequence: u64) -> Watermark {
        Watermark { boot_id, sequence }
    }

    fn check(ends: &[Watermark], seen: Watermark, is_connected: bool) -> Result<(), Conflict> {
        let mut history = BootHistory::default();
        ends.iter().for_each(|end| history.push(*end));
        history.check(Some(seen), is_connected)
    }

    #[test]
    fn old_copy_is_detected_also_after_it_has_written_more() {
        let copy = [batch(1, 50), batch(2, 200)];
        assert_eq!(check(&copy, batch(1, 50), false), Ok(()));
        assert_eq!(check(&copy, batch(2, 200), true), Ok(()));
        for lost in [batch(1, 51), batch(3, 60), batch(2, 201)] {
            let rollback = Conflict::Rollback(lost.sequence);
            assert_eq!(check(&copy, lost, false), Err(rollback));
        }
    }

    #[test]
    fn copy_of_a_running_node_is_a_duplicate_and_not_damaged() {
        for seen in [batch(1, 50), batch(1, 90)] {
            let copy = [batch(1, 50), batch(2, 51)];
            assert_eq!(check(&copy, seen, true), Err(Conflict::Duplicate));
        }
    }

    #[test]
    fn many_restarts_do_not_look_like_an_old_copy() {
        let ends: Vec<_> = (1..100).map(|boot| batch(boot, 10 * boot)).collect();
        for seen in &ends {
            assert_eq!(check(&ends, *seen, false), Ok(()));
        }
    }
}
