//! The files of a data directory that tie it to a cluster. They are outside the state store:
//! `carillon-node init` writes `init` while the node runs, and a node with a damaged store needs
//! `peers` to find its cluster. A start checks `revoked` before it opens the store.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use carillon_log::directory;

/// An empty file, which lets the node create a cluster once.
const INIT: &str = "init";
/// The peer addresses of other nodes of the cluster, one on each line.
const PEERS: &str = carillon_proto::PEERS_FILE;
/// Written first and then renamed, so that a crash leaves no partial `peers`.
const NEW_PEERS: &str = "peers.new";
/// An empty file, which says that the cluster was recovered without this node.
const REVOKED: &str = "revoked";
/// The names of all these files.
pub const NAMES: [&str; 4] = [INIT, PEERS, NEW_PEERS, REVOKED];

/// Records whether the cluster was recovered without this node. Otherwise such nodes could form the
/// old cluster again while the survivors are down.
///
/// # Errors
/// When the operating system reports an error.
pub fn set_revoked(data_dir: &Path, is_revoked: bool) -> io::Result<()> {
    if is_revoked {
        File::create(data_dir.join(REVOKED))?.sync_all()?;
    } else {
        fs::remove_file(data_dir.join(REVOKED))?;
    }
    directory::sync(data_dir)
}

/// The last value of [`set_revoked`].
pub fn is_revoked(data_dir: &Path) -> bool {
    data_dir.join(REVOKED).exists()
}

/// Lets the node create a cluster once. Returns false if it belongs to one.
///
/// # Errors
/// When the operating system reports an error.
pub fn request_creation(data_dir: &Path) -> io::Result<bool> {
    if data_dir.join(PEERS).try_exists()? {
        return Ok(false);
    }
    File::create(data_dir.join(INIT))?.sync_all()?;
    directory::sync(data_dir).map(|()| true)
}

/// Whether [`request_creation`] has run since the node last belonged to a cluster.
pub fn is_creation_requested(data_dir: &Path) -> bool {
    data_dir.join(INIT).exists()
}

/// Records that the node belongs to a cluster, whose other nodes have these addresses.
///
/// # Errors
/// When the operating system reports an error.
pub fn write_peers(data_dir: &Path, addresses: &[String]) -> io::Result<()> {
    // The request is used up. If it stayed, the node could later create a second cluster.
    match fs::remove_file(data_dir.join(INIT)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = File::create(data_dir.join(NEW_PEERS))?;
    file.write_all(addresses.join("\n").as_bytes())?;
    file.sync_all()?;
    fs::rename(data_dir.join(NEW_PEERS), data_dir.join(PEERS))?;
    directory::sync(data_dir)
}

/// The addresses of the last [`write_peers`]; `None` if the file is missing or damaged.
pub fn read_peers(data_dir: &Path) -> Option<Vec<String>> {
    let text = fs::read_to_string(data_dir.join(PEERS)).ok()?;
    Some(text.lines().map(str::to_owned).collect())
}
