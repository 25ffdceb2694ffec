//! Remembers the store of the last backup that this node has created for an operator. The cluster
//! knows that store from nowhere else.
//!
//! Owner of the state: a record of the node in its state store. The status uses a copy in memory,
//! because it must not wait for a disk.

use carillon_process::task;
use carillon_proto::internal::BackupLocation;
use carillon_store::Store;
use prost::Message as _;

use crate::node::Node;

const RECORD_KEY: &[u8] = b"last-backup";

/// Where the last backup is; `None` if there was none.
pub(super) fn read(store: &Store) -> anyhow::Result<Option<BackupLocation>> {
    let record = store.meta_get(RECORD_KEY)?;
    Ok(record.map(BackupLocation::decode).transpose()?)
}

impl Node {
    pub(super) async fn record_backup(&self, location: BackupLocation) -> anyhow::Result<()> {
        let (store, record) = (self.store.clone(), location.encode_to_vec());
        *self.last_backup.lock() = Some(location);
        Ok(task::run_blocking(move || store.meta_put(RECORD_KEY, &record)).await??)
    }
}
