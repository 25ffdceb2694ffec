//! A model of a Raft group, reduced to what membership changes depend on.
//!
//! A membership change is a log entry with its own version. It takes effect when the leader writes
//! it, and is committed when a majority has it. If the leader fails before, the next leader may or
//! may not have the entry. Voter changes go through a joint configuration.

use std::collections::{BTreeMap, BTreeSet};

use carillon_types::ReplicaId;
use carillon_types::merge::{MergeId, MergeState};
use carillon_types::{LogPosition, NodeId, Replica};

use crate::controller::rng::Rng;

/// The maximum number of log entries that a replica receives in one tick.
const ENTRIES_PER_TICK: u64 = 400;
/// The number of entries that a log retains. A replica that lacks more gets a snapshot.
const LOG_ENTRIES_MAX: u64 = 4_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub version: LogPosition,
    pub voters: BTreeSet<ReplicaKey>,
    /// The future voters, while the configuration is joint.
    pub next: Option<BTreeSet<ReplicaKey>>,
    pub learners: BTreeSet<ReplicaKey>,
}

/// A [`Replica`] that can be a member of an ordered set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaKey {
    pub replica_id: ReplicaId,
    pub node_id: NodeId,
}

impl From<Replica> for ReplicaKey {
    fn from(replica: Replica) -> Self {
        ReplicaKey {
            replica_id: replica.replica_id,
            node_id: replica.node_id,
        }
    }
}

impl From<ReplicaKey> for Replica {
    fn from(key: ReplicaKey) -> Self {
        Replica {
            replica_id: key.replica_id,
            node_id: key.node_id,
        }
    }
}

impl Config {
    /// Returns whether a majority of each set of voters meets the condition.
    pub fn quorum(&self, fulfils: impl Fn(&ReplicaKey) -> bool) -> bool {
        let majority = |voters: &BTreeSet<ReplicaKey>| {
            2 * voters.iter().filter(|voter| fulfils(voter)).count() > voters.len()
        };
        majority(&self.voters) && self.next.as_ref().is_none_or(majority)
    }

    pub fn votes(&self, replica: &ReplicaKey) -> bool {
        self.voters.contains(replica) || self.next.iter().any(|next| next.contains(replica))
    }

    pub fn members(&self) -> BTreeSet<ReplicaKey> {
        let next = self.next.iter().flatten();
        self.voters
            .iter()
            .chain(next)
            .chain(&self.learners)
            .copied()
            .collect()
    }
}

#[derive(Clone, Debug)]
pub struct Group {
    pub committed: Config,
    /// The configuration that is written but not committed.
    pub written: Option<Config>,
    /// The log entry that contains `written`.
    pub written_entry: u64,
    pub leader: Option<ReplicaKey>,
    pub term: u64,
    pub entries: u64,
    /// The last log entry that a majority has.
    pub committed_entries: u64,
    /// The last log entry of each replica.
    pub has: BTreeMap<ReplicaId, u64>,
    /// Whether demoted voters stay as learners. This is so in the meta group.
    pub keeps_demoted: bool,
    pub config_entries: u64,
    /// The state of the shard's merges.
    pub merge_state: MergeState,
    /// The log entry that last prepared the shard for a merge.
    pub prepared_entry: u64,
    /// The log entry that last rolled a merge back.
    pub rolled_back_entry: u64,
}

impl Group {
    pub fn new(voters: impl Iterator<Item = Replica>, keeps_demoted: bool) -> Group {
        let voters: BTreeSet<ReplicaKey> = voters.map(ReplicaKey::from).collect();
        Group {
            committed: Config {
                version: LogPosition {
                    term: 1,
                    leader: ReplicaId(0),
                    index: 1,
                },
                voters: voters.clone(),
                next: None,
                learners: BTreeSet::new(),
            },
            written: None,
            written_entry: 0,
            leader: None,
            term: 1,
            entries: 1,
            committed_entries: 1,
            has: voters.iter().map(|voter| (voter.replica_id, 1)).collect(),
            keeps_demoted,
            config_entries: 1,
            merge_state: MergeState::default(),
            prepared_entry: 0,
            rolled_back_entry: 0,
        }
    }

    /// Commits a log entry if a majority is reachable and can receive the entry within a tick.
    pub fn commit_now(&mut self, reachable: impl Fn(&ReplicaKey) -> bool) -> bool {
        let Some(leader) = self.leader else {
            return false;
        };
        let entry = self.entries + 1;
        let gets = |replica: &ReplicaKey| {
            *replica == leader
                || reachable(replica) && self.has(replica.replica_id) + ENTRIES_PER_TICK >= entry
        };
        if !self.effective().quorum(gets) {
            return false;
        }
        let members = self.effective().members().into_iter();
        let getting: Vec<ReplicaKey> = members.filter(gets).collect();
        self.entries = entry;
        for member in getting {
            self.has.insert(member.replica_id, entry);
        }
        self.committed_entries = entry;
        true
    }

    /// Applies the command that prepares the shard for a merge. A late command changes nothing.
    pub fn prepare_merge(&mut self, merge_id: MergeId) {
        if merge_id > self.merge_state.seen {
            self.merge_state.prepared_by = Some(merge_id);
            self.merge_state.seen = merge_id;
            self.prepared_entry = self.entries;
        }
    }

    /// Applies the command that rolls a merge back, also if the merge was not prepared yet.
    pub fn rollback_merge(&mut self, merge_id: MergeId) {
        if merge_id >= self.merge_state.seen {
            self.merge_state.prepared_by = None;
            self.merge_state.seen = merge_id;
            self.rolled_back_entry = self.entries;
        }
    }

    /// Returns the configuration that the leader uses: the written one, even before its commit.
    pub fn effective(&self) -> &Config {
        self.written.as_ref().unwrap_or(&self.committed)
    }

    pub fn changing(&self) -> bool {
        self.written.is_some() || self.committed.next.is_some()
    }

    pub fn has(&self, replica: ReplicaId) -> u64 {
        self.has.get(&replica).copied().unwrap_or(0)
    }

    /// Simulates one tick of elections, replication and commits.
    pub fn tick(&mut self, rng: &mut Rng, reachable: impl Fn(&ReplicaKey) -> bool) {
        self.elect(rng, &reachable);
        let Some(leader) = self.leader else {
            return;
        };
        self.entries += rng.below(80);
        self.has.insert(leader.replica_id, self.entries);
        for member in self.effective().members() {
            if member != leader && reachable(&member) {
                let snapshot = self.entries.saturating_sub(LOG_ENTRIES_MAX);
                let has = self.has(member.replica_id).max(snapshot) + ENTRIES_PER_TICK;
                self.has.insert(member.replica_id, has.min(self.entries));
            }
        }
        // Entries that a quorum has are committed.
        let mut levels: Vec<u64> = self.has.values().copied().collect();
        levels.sort();
        let quorum_has = |level: &u64| {
            self.effective()
                .quorum(|replica| self.has(replica.replica_id) >= *level)
        };
        if let Some(level) = levels.into_iter().rev().find(quorum_has) {
            self.committed_entries = self.committed_entries.max(level);
        }
        self.commit(rng, &reachable);
    }

    fn elect(&mut self, rng: &mut Rng, reachable: &impl Fn(&ReplicaKey) -> bool) {
        let stays = |leader: &ReplicaKey| reachable(leader) && self.effective().votes(leader);
        if self.leader.as_ref().is_some_and(stays) {
            return;
        }
        self.leader = None;
        if rng.chance(40) {
            return;
        }
        // The next leader may lack a configuration that is written but not committed.
        let members = self.effective().members().into_iter();
        let most = members
            .filter(reachable)
            .map(|replica| self.has(replica.replica_id))
            .max();
        if self.written.is_some() && (most < Some(self.written_entry) || rng.chance(50)) {
            self.written = None;
        }
        if !self.effective().quorum(reachable) {
            return;
        }
        let mut best: Vec<ReplicaKey> = self.effective().members().into_iter().collect();
        best.retain(|replica| self.effective().votes(replica) && reachable(replica));
        let most = best
            .iter()
            .map(|replica| self.has(replica.replica_id))
            .max();
        best.retain(|replica| Some(self.has(replica.replica_id)) == most);
        self.leader = rng.pick(&best);
        self.term += 1;
        if let Some(leader) = self.leader {
            let has = self.has(leader.replica_id);
            assert!(
                has >= self.committed_entries,
                "the new leader {leader:?} lacks committed entries: {self:?}"
            );
            self.entries = has;
            for level in self.has.values_mut() {
                *level = (*level).min(has);
            }
        }
    }

    fn commit(&mut self, rng: &mut Rng, reachable: &impl Fn(&ReplicaKey) -> bool) {
        if let Some(written) = &self.written
            && rng.chance(60)
            && written.quorum(|replica| {
                reachable(replica) && self.has(replica.replica_id) >= self.written_entry
            })
        {
            self.committed = self.written.take().expect("a configuration is written");
        }
        if self.written.is_none()
            && self.leader.is_some()
            && rng.chance(60)
            && let Some(next) = self.committed.next.clone()
        {
            let mut learners = self.committed.learners.clone();
            if self.keeps_demoted {
                learners.extend(self.committed.voters.difference(&next));
            }
            self.write(next, None, learners);
        }
    }

    fn write(
        &mut self,
        voters: BTreeSet<ReplicaKey>,
        next: Option<BTreeSet<ReplicaKey>>,
        learners: BTreeSet<ReplicaKey>,
    ) {
        self.config_entries += 1;
        self.entries += 1;
        self.written_entry = self.entries;
        self.written = Some(Config {
            version: LogPosition {
                term: self.term,
                // The model has one leader in each term, so the term alone identifies the leader.
                leader: ReplicaId(0),
                index: self.config_entries,
            },
            voters,
            next,
            learners,
        });
    }

    fn may_change(&self, config: LogPosition) -> bool {
        self.leader.is_some() && !self.changing() && self.committed.version == config
    }

    pub fn add_learner(&mut self, replica: ReplicaKey, config: LogPosition) {
        if !self.may_change(config) || self.committed.members().contains(&replica) {
            return;
        }
        let mut learners = self.committed.learners.clone();
        learners.insert(replica);
        self.write(self.committed.voters.clone(), None, learners);
    }

    pub fn remove_learner(&mut self, replica: ReplicaKey, config: LogPosition) {
        if !self.may_change(config) || !self.committed.learners.contains(&replica) {
            return;
        }
        let mut learners = self.committed.learners.clone();
        learners.remove(&replica);
        self.write(self.committed.voters.clone(), None, learners);
    }

    pub fn change_voters(&mut self, voters: BTreeSet<ReplicaKey>, config: LogPosition) {
        let members = self.committed.members();
        if !self.may_change(config) || voters.is_empty() || !voters.is_subset(&members) {
            return;
        }
        if voters == self.committed.voters {
            self.write(voters, None, self.committed.learners.clone());
            return;
        }
        let learners = self
            .committed
            .learners
            .difference(&voters)
            .copied()
            .collect();
        self.write(self.committed.voters.clone(), Some(voters), learners);
    }

    pub fn transfer(&mut self, to: NodeId, reachable: impl Fn(&ReplicaKey) -> bool) {
        let voters = self.effective().voters.iter();
        let to = voters.copied().find(|voter| voter.node_id == to);
        let leads = self.leader.is_some();
        if let Some(to) =
            to.filter(|to| leads && reachable(to) && self.has(to.replica_id) == self.entries)
        {
            self.leader = Some(to);
            self.term += 1;
        }
    }
}
