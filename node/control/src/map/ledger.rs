//! The ledger that a restored cluster or a standby has taken over from its source (decision 0144).
//!
//! The ledger is a record in an object store of changes to accounts, such as erasures and bans. A restored
//! cluster applies the entries that its backup lacks, so that an erased user does not return.

use carillon_codec::{Decode, Encode};
use carillon_types::ids::TimestampMs;
use carillon_types::ledger::LedgerEntry;

use super::events::ClusterEventKind;

/// The maximum number of entries that a restore lists as cluster events, so that they do not
/// displace all other events. The restore still applies all entries.
pub const LISTED_ENTRIES_MAX: usize = 200;

/// The ledger of the cluster from whose backup this one began.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SourceLedger {
    /// Its id.
    pub id: String,
    /// The URLs of the stores in which the restore reads it.
    pub stores: Vec<String>,
    /// The name of the last object whose entries the backup has, if that is known.
    pub last_object: Option<String>,
    /// The first of `stores` lacks the ledger from the backup on, or objects of it are lost. The
    /// restore applies the entries that remain, and warns.
    pub is_missing: bool,
    /// How far the restore has come with it.
    pub step: LedgerStep,
}

impl SourceLedger {
    /// The event that warns of a restore without the ledger, if this is one.
    pub fn warning(&self) -> Option<ClusterEventKind> {
        let is_omitted = self.step == LedgerStep::Omitted;
        let omitted = is_omitted.then_some(ClusterEventKind::LedgerOmitted);
        omitted.or(self.is_missing.then_some(ClusterEventKind::LedgerMissing))
    }
}

/// What a restore does with the ledger. The first four steps follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum LedgerStep {
    /// It finds the entries that the backup lacks, and records them as cluster events.
    Listing = 1,
    /// It applies these entries.
    Applying = 2,
    /// The cluster serves, and its nodes remove the erased data from their files.
    Rewriting = 3,
    /// Nothing remains to be done.
    Done = 4,
    /// The configuration omits the ledger. The cluster begins its own.
    Omitted = 5,
}

/// Ends a step of the restore with the ledger. It changes nothing if that step has ended already.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishLedgerStep {
    /// The step.
    pub step: LedgerStep,
    /// The number of entries that the step has listed.
    pub count: u64,
    /// The first [`LISTED_ENTRIES_MAX`] of them.
    pub entries: Vec<LedgerEntry>,
    /// The proposer's clock.
    pub at: TimestampMs,
}
