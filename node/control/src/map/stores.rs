//! The object stores with data that the state of the shards refers to.
//!
//! The meta group records where these stores are. So a node whose configuration names another store
//! can notice that, and does not write or delete there. The **cold tier** holds old messages, in
//! files called segments.

use std::fmt;

use carillon_codec::{Decode, Encode};

/// Maximum length of the URL of a store, and of its endpoint.
pub(super) const STORE_TEXT_BYTES_MAX: usize = 4_096;

/// What a store holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub enum StoreKind {
    /// The segments of the cold tier.
    Cold = 1,
    /// Uploaded files.
    Media = 2,
}

/// Where a store is.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct StoreAddress {
    /// The bucket and the prefix, without a slash at the end.
    pub url: String,
    /// The server or the account that has the bucket; empty for the default one.
    pub endpoint: String,
}

impl fmt::Display for StoreAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.endpoint.as_str() {
            "" => f.write_str(&self.url),
            endpoint => write!(f, "{} at {endpoint}", self.url),
        }
    }
}

/// Records the store of a kind. The proposer has checked that it has the data of the old one.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecordStore {
    /// What the store holds.
    pub kind: StoreKind,
    /// The new store.
    pub address: StoreAddress,
    /// The old one. If the cluster has recorded another one meanwhile, nothing changes.
    pub replaces: Option<StoreAddress>,
}
