//! Detects that a copy of this cluster uses the same object stores (decision 0143). Pure.
//!
//! A cluster that starts from snapshots of the disks has the same id and the same state, so only later
//! writes differ. Each cluster regularly writes a **marker**, an empty object with a random name. The meta
//! group records each marker and each checkpoint before its leader writes it. So an object that it has not
//! recorded is from a copy.
//!
//! Such an object starts a **contest**, which lasts until an operator **takes the stores** for one
//! of the clusters. That raises its **generation**, which its markers and checkpoints carry. A
//! cluster that gives way **forks**: it writes its backups to a new directory.
//!
//! A **checkpoint** is a numbered file of the log archive, with the hash of the one before it. To
//! **reserve** it is to record its hash before it is written. The write may then fail, so the store
//! may end with the reserved checkpoint or with the previous one.
//!
//! Invariants: a contested cluster deletes nothing, until an operator takes the stores; a checkpoint
//! continues only one that the same cluster has reserved.

use std::collections::VecDeque;
use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::TimestampMs;

/// Number of the latest markers that the cluster knows as its own.
const MARKERS_KEPT_MAX: usize = 8;
/// Number of own markers that must be the newest in a store before a deletion. In the interval
/// between two, a running copy sees the first.
const MARKERS_BEFORE_DELETION: usize = 2;
/// Number of attempts at one checkpoint that the cluster knows as its own.
const ATTEMPTS_KEPT_MAX: usize = 8;
/// Maximum number of stores of requested backups that get markers.
const BACKUP_STORES_MAX: usize = 4;
/// The end of the name of [`Marker::Contested`].
const CONTESTED: &str = "contested";

/// What the cluster knows of its right to change its stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Ownership {
    /// Rises each time that an operator takes the stores. A new contest raises it to the other cluster's.
    pub generation: u64,
    /// The number of the newest marker of this generation; 0 before the first.
    pub marker_number: u64,
    /// The random tokens of the newest markers, oldest first.
    pub marker_tokens: VecDeque<u64>,
    /// Set from the first sign of a copy until an operator takes the stores.
    pub contest: Option<Contest>,
    /// Nothing is deleted before this time.
    pub deletes_from: TimestampMs,
    /// Set if the cluster has left its directory of backups to a copy. It names the new directory.
    pub fork: Option<u64>,
    /// The checkpoint that the cluster has last begun to write in that directory.
    pub reserved: ReservedCheckpoint,
    /// The reservation that a lower number has last replaced. The number falls if the nodes get
    /// another store, or read an outdated listing. The higher checkpoints may then appear again,
    /// and must not look like those of a copy.
    pub displaced: ReservedCheckpoint,
    /// The URLs of the stores of the last requested backups, oldest first.
    pub backup_stores: VecDeque<String>,
}

/// Another cluster with the same id writes to a store.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Contest {
    /// The store with the first sign, as the configuration calls it.
    pub store: String,
    /// When the cluster has found that sign.
    pub since: TimestampMs,
    /// The generation of the other cluster, if an operator has chosen that one.
    pub lost_to: Option<u64>,
}

/// A checkpoint of the log archive that may or may not be in the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ReservedCheckpoint {
    /// Its number; 0 before the first.
    pub number: u64,
    /// The hash of the checkpoint that it continues; empty if it continues none.
    pub previous_hash: String,
    /// The hashes of the last attempts to write it.
    pub hashes: VecDeque<String>,
}

/// The last checkpoint in a store.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FoundCheckpoint {
    /// Its number; 0 if there is none, or if it is from before cluster version 2 and has only a
    /// date.
    pub number: u64,
    /// Its hash; empty if it is damaged.
    pub hash: String,
    /// The [`Ownership::generation`] of its writer.
    pub generation: u64,
}

/// An empty object in a store. Its text form is its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub enum Marker {
    /// Shows that a cluster runs.
    #[codec(tag = 1)]
    Numbered {
        /// The [`Ownership::generation`] of its writer.
        generation: u64,
        /// Counts from 1 in each generation.
        number: u64,
        /// Random bits, which differ between a cluster and its copy.
        token: u64,
    },
    /// Tells the other cluster of a contest.
    #[codec(tag = 2)]
    Contested {
        /// The [`Ownership::generation`] of its writer.
        generation: u64,
    },
}

/// What an object in a store means for the cluster, from harmless to grave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The cluster has written it.
    Own,
    /// It is too old to tell, or an operator has chosen this cluster since.
    Old,
    /// A copy has found this cluster.
    Contested,
    /// A copy has written it.
    Foreign,
    /// A copy has written it after an operator chose that one.
    Taken,
}

/// Why the cluster may delete nothing in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeletionBlocked {
    /// See [`Contest`].
    #[error(
        "a copy of this cluster uses the same object store, so nothing is deleted there; run `carillon admin status`"
    )]
    Contested,
    /// See [`Ownership::deletes_from`].
    #[error(
        "an admin has taken the object stores from a copy of this cluster, and deletions resume in {minutes} min; try again then"
    )]
    Waiting {
        /// The remaining time, rounded up.
        minutes: u64,
    },
    /// The store was unreachable or unused.
    #[error(
        "the object store lacks this cluster's latest markers, so a copy of the cluster may use it; try again in a minute"
    )]
    Unconfirmed,
}

/// Changes the [`Ownership`]. The meta group judges each finding again, because the proposer's state
/// may be outdated. Since cluster version 2.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateOwnership {
    /// The change.
    pub change: OwnershipChange,
    /// Random bits, for a new marker or fork.
    pub token: u64,
    /// The time, by the proposer's clock.
    pub at: TimestampMs,
}

/// See [`UpdateOwnership`].
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum OwnershipChange {
    /// Records the next marker.
    #[codec(tag = 1)]
    AddMarker,
    /// Records the store of a requested backup.
    #[codec(tag = 2)]
    AddBackupStore {
        /// Its URL.
        url: String,
    },
    /// Reports a marker that may be from a copy.
    #[codec(tag = 3)]
    ReportMarker {
        /// See [`Contest::store`].
        store: String,
        /// The marker.
        marker: Marker,
        /// Whether the cluster forks if it is behind. Otherwise the checkpoints of its archive decide.
        may_fork: bool,
    },
    /// Reports a checkpoint that may be from a copy.
    #[codec(tag = 4)]
    ReportCheckpoint {
        /// The [`Ownership::fork`] in which the proposer has found it.
        fork: Option<u64>,
        /// The checkpoint.
        checkpoint: FoundCheckpoint,
    },
    /// Records an attempt to write a checkpoint, unless the proposer's state is outdated.
    #[codec(tag = 5)]
    ReserveCheckpoint {
        /// The [`Ownership::fork`] that the proposer knows.
        fork: Option<u64>,
        /// The number of the reserved checkpoint that the proposer knows.
        replaces: u64,
        /// The number of the new checkpoint.
        number: u64,
        /// See [`ReservedCheckpoint::previous_hash`].
        previous_hash: String,
        /// The hash of the new checkpoint.
        hash: String,
    },
    /// Ends a contest in favour of this cluster.
    #[codec(tag = 6)]
    TakeStores {
        /// See [`Ownership::deletes_from`].
        deletes_from: TimestampMs,
    },
}

impl Marker {
    /// Parses the name of an object.
    pub fn parse(name: &str) -> Option<Self> {
        let (generation, rest) = name.split_once('-')?;
        let generation = generation.parse().ok()?;
        if rest == CONTESTED {
            return Some(Self::Contested { generation });
        }
        let (number, token) = rest.split_once('-')?;
        Some(Self::Numbered {
            generation,
            number: number.parse().ok()?,
            token: u64::from_str_radix(token, 16).ok()?,
        })
    }

    fn generation(self) -> u64 {
        match self {
            Self::Numbered { generation, .. } | Self::Contested { generation } => generation,
        }
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Numbered {
                generation,
                number,
                token,
            } => write!(f, "{generation}-{number:012}-{token:016x}"),
            Self::Contested { generation } => write!(f, "{generation}-{CONTESTED}"),
        }
    }
}

/// Appends an item, and drops the oldest one beyond a limit.
fn push_limited<T>(items: &mut VecDeque<T>, item: T, items_max: usize) {
    items.push_back(item);
    if items.len() > items_max {
        items.pop_front();
    }
}

impl Ownership {
    /// The marker that each store must have now; none if an operator has chosen another cluster.
    pub fn current_marker(&self) -> Option<Marker> {
        let generation = self.generation;
        match &self.contest {
            Some(contest) if contest.lost_to.is_some() => None,
            Some(_) => Some(Marker::Contested { generation }),
            None => self.marker_tokens.back().map(|token| Marker::Numbered {
                generation,
                number: self.marker_number,
                token: *token,
            }),
        }
    }

    /// Judges a marker in a store.
    /// A higher generation gives [`Verdict::Taken`], but defeats this cluster only if it is in a
    /// contest already: see `record_contest`.
    pub fn judge_marker(&self, marker: Marker) -> Verdict {
        match marker {
            _ if marker.generation() < self.generation => Verdict::Old,
            _ if marker.generation() > self.generation => Verdict::Taken,
            Marker::Contested { .. } => Verdict::Contested,
            Marker::Numbered { number, token, .. } => {
                // This cluster has not reached that number, so a copy has written it.
                let Some(age) = self.marker_number.checked_sub(number) else {
                    return Verdict::Foreign;
                };
                // The cluster and its copy count alike, and only their random tokens differ.
                match self.marker_tokens.iter().rev().nth(age as usize) {
                    None => Verdict::Old,
                    Some(own) if *own == token => Verdict::Own,
                    Some(_) => Verdict::Foreign,
                }
            }
        }
    }

    /// The gravest sign of a copy among the markers of a store.
    pub fn sign_of_copy(&self, markers: &[Marker]) -> Option<Marker> {
        let judged = markers.iter().map(|one| (self.judge_marker(*one), *one));
        let gravest = judged.max().filter(|(verdict, _)| *verdict > Verdict::Old);
        gravest.map(|(_, marker)| marker)
    }

    /// Judges the last checkpoint of the archive. The next one must not continue a [`Verdict::Old`].
    pub fn judge_checkpoint(&self, last: &FoundCheckpoint) -> Verdict {
        let reserved = &self.reserved;
        let is_own = match reserved.number.checked_sub(last.number) {
            // The store is ahead of the reservation.
            None => false,
            // A damaged, missing or unnumbered checkpoint cannot be compared, and is no sign of a
            // copy.
            Some(_) if last.hash.is_empty() || last.number == 0 => true,
            // The reserved checkpoint itself, or the one before it.
            Some(0) => reserved.hashes.contains(&last.hash),
            Some(1) => reserved.previous_hash == last.hash,
            // The store has lost the later ones, or it is that of a copy which is behind. Then the
            // markers show that.
            Some(_) => self.contest.is_none() && last.generation == self.generation,
        };

        // The checkpoint may also belong to the reservation that a lower number has replaced.
        let mut displaced = self
            .displaced
            .hashes
            .iter()
            .chain([&self.displaced.previous_hash]);
        let was_own = !last.hash.is_empty() && displaced.any(|hash| *hash == last.hash);

        // An older generation is harmless only shortly after the stores were taken, which resets
        // `marker_number`. Later it means that the nodes were given another store.
        let has_just_taken =
            self.contest.is_none() && self.marker_number <= MARKERS_KEPT_MAX as u64;
        match last.generation {
            _ if is_own || was_own => Verdict::Own,
            older if older < self.generation && has_just_taken => Verdict::Old,
            newer if newer > self.generation => Verdict::Taken,
            _ => Verdict::Foreign,
        }
    }

    /// Whether a contest, or the wait after it, stops the deletions in all stores.
    pub fn pauses_deletions(&self, now: TimestampMs) -> bool {
        self.contest.is_some() || now < self.deletes_from
    }

    /// Checks that the cluster may delete in a store with these markers, which must be in
    /// ascending order.
    ///
    /// # Errors
    /// When a copy of the cluster may need the objects.
    pub fn check_deletion(
        &self,
        markers: &[Marker],
        now: TimestampMs,
    ) -> Result<(), DeletionBlocked> {
        if self.contest.is_some() || self.sign_of_copy(markers).is_some() {
            return Err(DeletionBlocked::Contested);
        }
        if now < self.deletes_from {
            let minutes = self.deletes_from.0.abs_diff(now.0).div_ceil(60_000);
            return Err(DeletionBlocked::Waiting { minutes });
        }

        // A copy in this store would have seen these markers, and answered. Markers that are too
        // old to tell prove nothing. A store without any passes, as before cluster version 2.
        let numbered = markers
            .iter()
            .filter(|marker| matches!(marker, Marker::Numbered { .. }));
        let mut newest = numbered.rev().take(MARKERS_BEFORE_DELETION);
        if newest.all(|marker| self.judge_marker(*marker) == Verdict::Own) {
            Ok(())
        } else {
            Err(DeletionBlocked::Unconfirmed)
        }
    }

    /// Applies a command.
    pub fn apply(&mut self, UpdateOwnership { change, token, at }: UpdateOwnership) {
        match change {
            OwnershipChange::AddMarker if self.contest.is_none() => {
                self.marker_number += 1;
                push_limited(&mut self.marker_tokens, token, MARKERS_KEPT_MAX);
            }
            OwnershipChange::AddBackupStore { url } => {
                self.backup_stores.retain(|known| *known != url);
                push_limited(&mut self.backup_stores, url, BACKUP_STORES_MAX);
            }
            OwnershipChange::ReportMarker {
                store,
                marker,
                may_fork,
            } => {
                let verdict = self.judge_marker(marker);
                // The copy has written at least as many markers, or an operator has chosen it.
                let is_behind = match (verdict, marker) {
                    (Verdict::Foreign, Marker::Numbered { number, .. }) => {
                        number >= self.marker_number
                    }
                    _ => verdict == Verdict::Taken,
                };
                if verdict > Verdict::Old {
                    self.record_contest(store, marker.generation(), at);
                }

                // Both clusters must not write to one directory. The one that is behind, or that an
                // operator has not chosen, leaves it.
                let is_lost = self.contest.as_ref().is_some_and(|it| it.lost_to.is_some());
                let gives_way = is_lost || (is_behind && may_fork);
                if gives_way && self.fork.is_none() {
                    self.set_fork(Some(token));
                }
            }
            OwnershipChange::ReportCheckpoint { fork, checkpoint }
                if fork == self.fork && self.judge_checkpoint(&checkpoint) > Verdict::Old =>
            {
                self.record_contest("log_archive.store".to_owned(), checkpoint.generation, at);
                self.set_fork(Some(token));
            }
            OwnershipChange::ReserveCheckpoint {
                fork,
                replaces,
                number,
                previous_hash,
                hash,
            } if fork == self.fork && replaces == self.reserved.number => {
                let reserved = &mut self.reserved;
                if number < reserved.number {
                    self.displaced = reserved.clone();
                }
                // Attempts at the same number keep their hashes: any of them may be in the store.
                if reserved.number != number {
                    reserved.hashes.clear();
                }
                (reserved.number, reserved.previous_hash) = (number, previous_hash);
                push_limited(&mut reserved.hashes, hash, ATTEMPTS_KEPT_MAX);
            }
            OwnershipChange::TakeStores { deletes_from } => self.take_stores(deletes_from),
            // The change is outdated.
            OwnershipChange::AddMarker
            | OwnershipChange::ReportCheckpoint { .. }
            | OwnershipChange::ReserveCheckpoint { .. } => {}
        }
    }

    /// Starts a contest. In a running one, a higher generation means that an operator chose the
    /// copy.
    fn record_contest(&mut self, store: String, other_generation: u64, at: TimestampMs) {
        match &mut self.contest {
            Some(contest) if other_generation > self.generation => {
                contest.lost_to = contest.lost_to.max(Some(other_generation));
            }
            Some(_) => {}
            None => {
                // A choice counts only against a cluster that was in the contest. The other one may
                // have taken stores of its own, and then got these.
                self.generation = self.generation.max(other_generation);
                self.contest = Some(Contest {
                    store,
                    since: at,
                    lost_to: None,
                });
            }
        }
    }

    /// Changes the directory. The reservations belong to the old one, so they end.
    fn set_fork(&mut self, fork: Option<u64>) {
        if self.fork != fork {
            self.fork = fork;
            (self.reserved, self.displaced) = Default::default();
        }
    }

    /// Ends the contest with a generation above the copy's, so that its objects count as old. The
    /// cluster returns to its usual directory.
    fn take_stores(&mut self, deletes_from: TimestampMs) {
        let Some(contest) = self.contest.take() else {
            return;
        };
        self.generation = contest.lost_to.unwrap_or(self.generation).saturating_add(1);
        self.marker_number = 0;
        self.marker_tokens.clear();
        self.deletes_from = deletes_from;
        // A copy with stores of its own must not take those that it only remembers.
        self.backup_stores.clear();
        self.set_fork(None);
    }
}
