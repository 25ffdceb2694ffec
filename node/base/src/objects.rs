//! Opens object stores by URL: buckets of S3, Google and Azure, and directories in development
//! mode.
//!
//! Credentials, region and endpoint come from environment variables. A variable with the prefix of
//! a purpose applies only to the store of that purpose.

use std::sync::Arc;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;

use carillon_config::address;

/// Prefix of the variables for the cold tier's store.
pub const COLD_VARIABLES: &str = "CARILLON_COLD_";
/// Prefix of the variables for backup stores.
pub const BACKUP_VARIABLES: &str = "CARILLON_BACKUP_";

/// Opens a store. Returns it with the prefix of all its paths. `purposes` are prefixes of
/// environment variables; later ones override earlier ones, and all override variables without a
/// prefix.
///
/// # Errors
/// When the directory cannot be used, or an environment variable is invalid.
pub fn open(store: &str, purposes: &[&str]) -> anyhow::Result<(Arc<dyn ObjectStore>, Path)> {
    if let Some(directory) = address::directory(store) {
        return Ok((Arc::new(open_directory(directory)?), Path::ROOT));
    }
    let url = store.parse()?;
    let own = purposes.iter().flat_map(|purpose| {
        std::env::vars().filter_map(move |(name, value)| {
            let name = name.strip_prefix(purpose)?;
            Some((name.to_owned(), value))
        })
    });
    let (store, prefix) = object_store::parse_url_opts(&url, std::env::vars().chain(own))?;
    Ok((store.into(), prefix))
}

/// Opens or creates a store in a directory. As in a bucket, an object is durable once its write has
/// returned: the cold tier then deletes the other copies.
///
/// # Errors
/// When the directory cannot be used.
pub fn open_directory(directory: &std::path::Path) -> anyhow::Result<LocalFileSystem> {
    carillon_log::directory::create(directory)?;
    Ok(LocalFileSystem::new_with_prefix(directory)?.with_fsync(true))
}
