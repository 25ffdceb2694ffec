//! The meta group's state machine: the node registry and the shard map, on every node.
//!
//! The meta group is the Raft group with id 0. An *applied record* is the value that the store
//! writes with each batch; for other shards it has only Raft's log position. The *tenancy* is the
//! rule that divides ids among tenants, and must be the same on all nodes.
//!
//! Owner of the state: [`MetaMachine`]; other modules read it through [`Cluster::meta`]. The
//! applied record of shard 0 contains the whole state, so it is flushed, sent and installed like
//! any shard.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use carillon_codec::{Decode, Encode, Record};
use carillon_control::map::{META_SHARD, MetaCommand, MetaState, SupportedVersions, apply_meta};
use carillon_core::apply::Effects;
use carillon_core::command::{BatchReader, Numbered};
use carillon_core::records::ShardClock;
use carillon_core::reply::Reply;
use carillon_core::retries::numbering::LastCommands;
use carillon_core::tenants::Tenancy;
use carillon_process::exit::die;
use carillon_raft::{CommittedEntry, FailedEntry, FlushJob, Machine, Output, SnapshotContent};
use carillon_routing::cluster::Cluster;
use carillon_store::ShardStore;

use crate::failures::{apply_contained, decoded, exit_if_unsupported};
use crate::flush::Flusher;
use crate::outcomes::Outcomes;
use crate::snapshot::{Content, ReceivedSnapshot};

/// The applied record of shard 0.
#[derive(Clone, Debug, Decode, Encode)]
struct MetaRecord {
    /// The applied record of the Raft layer.
    applied: Bytes,
    state: Arc<MetaState>,
    /// The numbers of each router's recent commands, by which a resent one is recognized. Not in
    /// `state`, whose watchers would otherwise wake for each command.
    last_commands: LastCommands,
}

impl Record for MetaRecord {
    const NAME: &'static str = "record of the meta group";
}

/// The state machine of the meta group: the node registry and the shard map.
pub struct MetaMachine {
    flusher: Arc<Flusher>,
    store: ShardStore,
    cluster: Arc<Cluster>,
    outcomes: Arc<Outcomes>,
    supported: SupportedVersions,
    tenancy: Tenancy,
    applied: Option<Bytes>,
    state: Arc<MetaState>,
    last_commands: LastCommands,
}

impl MetaMachine {
    /// Reads the durable state and publishes it to the cluster.
    ///
    /// # Errors
    /// When the state cannot be read, or this node does not fit the cluster's version or tenancy.
    pub fn new(
        flusher: Arc<Flusher>,
        store: ShardStore,
        cluster: Arc<Cluster>,
        outcomes: Arc<Outcomes>,
        supported: SupportedVersions,
        tenancy: Tenancy,
    ) -> anyhow::Result<Self> {
        let (applied, state, last_commands) = match store.applied() {
            Some(record) => {
                let record = MetaRecord::decode(record)?;
                (Some(record.applied), record.state, record.last_commands)
            }
            None => (None, Arc::default(), LastCommands::default()),
        };
        if let Some(why) = supported.unsupported_reason(state.cluster_version) {
            anyhow::bail!(why);
        }
        if let Some(why) = state.other_tenancy(tenancy) {
            anyhow::bail!(why);
        }
        let machine = Self {
            flusher,
            store,
            cluster,
            outcomes,
            supported,
            tenancy,
            applied,
            state,
            last_commands,
        };
        machine.publish();
        Ok(machine)
    }

    /// Makes the current state visible to the other modules of this node.
    fn publish(&self) {
        self.cluster.set_meta(self.state.clone());
    }

    /// Ends the process if this node does not fit the cluster's version or tenancy.
    fn check_fit(&self) {
        if let Some(why) = self
            .supported
            .unsupported_reason(self.state.cluster_version)
        {
            die(&why);
        }
        if let Some(why) = self.state.other_tenancy(self.tenancy) {
            die(&why);
        }
    }

    fn record(&self, applied: Bytes) -> MetaRecord {
        MetaRecord {
            applied,
            state: self.state.clone(),
            last_commands: self.last_commands.clone(),
        }
    }

    /// Writes the whole state with Raft's record `applied`. The next flush makes it durable.
    fn store_state(&mut self, applied: Bytes) -> Result<(), carillon_store::StoreError> {
        let record = self.record(applied);
        let encoded = record.encoded();
        self.store.begin().commit(&encoded, ShardClock::default())?;
        self.applied = Some(record.applied);
        Ok(())
    }
}

impl Machine for MetaMachine {
    fn applied(&self) -> Option<Bytes> {
        self.applied.clone()
    }

    fn apply(
        &mut self,
        entries: &[CommittedEntry],
        applied: Bytes,
    ) -> Result<Vec<Output>, FailedEntry> {
        // The commands change copies, so a failed entry leaves the state as it was.
        let mut all = Vec::with_capacity(entries.len());
        let mut state = MetaState::clone(&self.state);
        let mut last_commands = self.last_commands.clone();
        for entry in entries {
            // Raft's own entries have no commands.
            let Some(payload) = &entry.payload else {
                all.push(Output::default());
                continue;
            };

            exit_if_unsupported(payload, state.cluster_version);
            let effects = apply_contained(META_SHARD, entry, payload, |finished| {
                let batch = decoded(BatchReader::new(payload.clone()));
                let at = batch.at();
                let mut effects = Vec::with_capacity(batch.remaining());
                for bytes in decoded(batch.into_bytes()) {
                    let (attempt, command) = Numbered::split(&bytes);
                    let command = decoded(MetaCommand::decode_slice(command));

                    // A router resends a command whose answer was lost. Its number prevents a second effect.
                    let is_new = attempt.is_none_or(|attempt| last_commands.admit(attempt, at));
                    let mut reply = if is_new {
                        apply_and_log(&mut state, command)
                    } else {
                        Reply::Skipped
                    };

                    // Keep a new reply, or replace `Skipped` with the first attempt's, if known.
                    if let Some(attempt) = attempt {
                        self.outcomes.keep_or_restore(attempt.id, &mut reply);
                    }
                    effects.push(Effects {
                        reply,
                        side_effect: None,
                    });
                    *finished += 1;
                }
                effects
            });
            // A failure undoes the whole batch, so the replies that were kept for it are wrong.
            all.push(Output::new(effects.inspect_err(|_| self.outcomes.clear())?));
        }

        self.last_commands = last_commands;
        let changed = state != *self.state;
        if changed {
            self.state = Arc::new(state);
            // Exit before the write, so that this node never acts on a state that it does not fit.
            self.check_fit();
        }

        if let Err(error) = self.store_state(applied) {
            tracing::error!(%error, "cannot write the state of the meta group; stopping the node");
            std::process::abort();
        }
        if changed {
            self.publish();
        }
        Ok(all)
    }

    fn flush(&self) -> FlushJob {
        // The flush returns the whole stored record, of which Raft needs only its own part.
        let flush = self.flusher.job(META_SHARD);
        Box::new(move || {
            let record = MetaRecord::decode(&flush()?).map_err(io::Error::other)?;
            Ok(record.applied)
        })
    }

    fn snapshot(&self) -> io::Result<(Bytes, SnapshotContent)> {
        let applied = self
            .applied
            .clone()
            .ok_or_else(|| io::Error::other("the meta group has nothing applied"))?;
        let record = self.record(applied.clone()).encoded();
        Ok((applied, Arc::new(Content::Meta(record))))
    }

    fn install(&mut self, applied: Bytes, content: SnapshotContent) -> io::Result<()> {
        let received = content.downcast::<ReceivedSnapshot>().map_err(|_| {
            io::Error::other("the meta group received a snapshot that is not its own")
        })?;
        let record = MetaRecord::decode(received.record()).map_err(io::Error::other)?;
        self.state = record.state;
        self.last_commands = record.last_commands;
        self.check_fit();
        self.store_state(applied).map_err(io::Error::other)?;
        // Flush now, even after a recent flush: the log before the snapshot will be purged.
        self.flusher.flush_now()?;
        self.publish();
        Ok(())
    }
}

fn apply_and_log(state: &mut MetaState, command: MetaCommand) -> Reply {
    // The frequent checkpoints of the log archive and the steps of passes need these, so they are
    // not logged.
    let is_logged = !matches!(
        command,
        MetaCommand::UpdateStandby(_)
            | MetaCommand::UpdateOwnership(_)
            | MetaCommand::RecordPass(_)
    );
    let reply = apply_meta(state, command);
    if is_logged {
        let epoch = state.map.epoch.0;
        tracing::info!(?reply, epoch, "meta group applied a command");
    }
    Reply::Meta(reply.encoded())
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_core::ids::{NodeId, SLOTS, Slot, SlotRange};
    use carillon_store::{Store, StoreOptions};

    const NO_SLOTS_OF_CLIENTS: SlotRange = SlotRange {
        first: Slot(SLOTS),
        last: Slot(SLOTS),
    };

    /// The log before a snapshot is purged once the snapshot is installed. If an earlier flush
    /// counted as recent enough, a node killed at that moment could not start again.
    #[test]
    fn installed_snapshot_is_flushed_despite_recent_flush() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(&StoreOptions::new(dir.path().join("state"))).unwrap();
        let flusher = Flusher::new(store.clone());
        let part = store.shard(META_SHARD, NO_SLOTS_OF_CLIENTS).unwrap();
        let cluster = Cluster::new(NodeId(1));
        let supported = SupportedVersions::default();
        let mut machine = MetaMachine::new(
            flusher.clone(),
            part,
            cluster,
            Arc::default(),
            supported,
            Tenancy::default(),
        )
        .unwrap();
        machine.store_state(Bytes::from_static(b"before")).unwrap();
        flusher.flush_now().unwrap();

        let received = dir.path().join("received");
        std::fs::create_dir(&received).unwrap();
        let state = machine.record(Bytes::new()).encoded();
        let snapshot = ReceivedSnapshot::of_record(state, received);
        let applied = Bytes::from_static(b"installed");
        machine
            .install(applied.clone(), Arc::new(snapshot))
            .unwrap();

        // Copy the files as a killed node would find them.
        let found = dir.path().join("found");
        std::fs::create_dir(&found).unwrap();
        for file in std::fs::read_dir(dir.path().join("state")).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), found.join(file.file_name())).unwrap();
        }
        let found = Store::open(&StoreOptions::new(found)).unwrap();
        let record = found.applied().unwrap().remove(&META_SHARD).unwrap();
        assert_eq!(MetaRecord::decode(&record).unwrap().applied, applied);
    }
}
