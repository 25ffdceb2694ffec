//! The objects of the ledger. The *ledger* lists the erasures and bans that a restore must not undo. Nodes
//! upload its entries in numbered objects, and each object names those before it.
//!
//! The name of an object has the hash of its bytes. So two writers with the same number never
//! overwrite each other, even in a store that ignores the condition that an object must not exist.

use std::fmt;

use bytes::Bytes;
use carillon_codec::{Decode, Encode, Record};
use carillon_core::ledger::LedgerEntry;

use crate::hash_of;

/// The name of a [`LedgerObject`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub struct LedgerObjectName {
    /// One more than the largest number that the writer has found.
    pub number: u64,
    /// The SHA-256 of the object, in hexadecimal.
    pub hash: String,
}

impl LedgerObjectName {
    /// Parses the form that `Display` writes; none for any other text.
    pub fn parse(name: &str) -> Option<Self> {
        let (number, hash) = name.split_once('-')?;
        let (number, hash) = (number.parse().ok()?, hash.to_owned());
        let is_hash = hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hash.then_some(Self { number, hash })
    }
}

impl fmt::Display for LedgerObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012}-{}", self.number, self.hash)
    }
}

/// The entries that a node has uploaded together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct LedgerObject {
    /// The objects with the previous number that the writer has found. A reader can thus tell that
    /// one of them is gone.
    pub previous: Vec<LedgerObjectName>,
    /// The entries.
    pub entries: Vec<LedgerEntry>,
    /// Random bits. A backup names the last object before it. If the ledger is lost and begins
    /// again, its new empty first object must get another name. Otherwise a restore would not
    /// notice the loss.
    pub nonce: u64,
}

impl Record for LedgerObject {
    const NAME: &'static str = "object of the ledger";
}

impl LedgerObject {
    /// The name and the bytes of the object.
    pub fn stored(&self) -> (LedgerObjectName, Bytes) {
        let bytes = self.encoded();

        // All of `previous` have the same number.
        let number = self.previous.first().map_or(0, |last| last.number + 1);
        let hash = hash_of(&bytes);
        (LedgerObjectName { number, hash }, bytes)
    }
}
