//! The damaged log and state of the node that this one has replaced. Most of that data is intact,
//! and a second fault may make it the last copy. So it stays until the replicas are rebuilt.
//!
//! A node that finds damage restarts with a new id at the same address. Its old id is then *lost*,
//! and the cluster copies the replicas of that id to the new one. `set_aside` runs before the new
//! node opens its data, and `delete_replaced_data` runs in the background after each start.
//!
//! Owner of the state: the directory `replaced/` in each directory of the log and the state. It is on
//! the same file system there, even if such a directory is a link or a mount point.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anyhow::Context as _;
use carillon_config::Config;
use carillon_control::map::{MetaState, NodeState};
use carillon_core::ids::NodeId;
use carillon_log::directory;
use carillon_process::task;

use crate::node::Node;

/// The name of the directories with the replaced data.
pub(super) const REPLACED: &str = "replaced";
/// The directories of a data directory whose content no other node can simply derive again.
/// The caller empties the others, such as the search index, which are derived from these.
pub(super) const KEPT: [&str; 2] = ["log", "state"];

fn kept_directories(config: &Config) -> Vec<PathBuf> {
    let own = KEPT.iter().map(|name| config.data_dir.join(name));
    // `warm_dir` is an optional second disk with the rarely read part of the state.
    let warm = config.store.warm_dir.iter().map(|warm| warm.join("state"));
    own.chain(warm).collect()
}

/// Moves the log and the state aside, for the new node `successor`.
pub(super) fn set_aside(config: &Config, successor: NodeId) -> anyhow::Result<()> {
    for from in kept_directories(config).iter().filter(|from| from.exists()) {
        // Each rebuild has its own directory, so a second one keeps the data of the first.
        let to = from.join(REPLACED).join(successor.to_string());
        let move_all = || -> io::Result<()> {
            directory::create(&to)?;
            for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
                if entry.file_name() != REPLACED {
                    fs::rename(entry.path(), to.join(entry.file_name()))?;
                }
            }
            directory::sync(&to)?;
            directory::sync(from)
        };
        move_all().with_context(|| format!("cannot move the files to {}", to.display()))?;
    }
    Ok(())
}

/// The size of a file, or of all files in a directory. What cannot be read counts as empty.
fn size_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|one| size_bytes(&one.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

/// Whether the cluster needs nothing of the nodes that were lost before this one joined. A move ends
/// only when its replica has a verified snapshot and all later entries.
fn is_rebuilt(meta: &MetaState, me: NodeId) -> bool {
    // A node is in `left_out` if a recovery went on without it. Its data may then be the only copy
    // of acknowledged writes.
    let is_needed = |(node, state): (&NodeId, &NodeState)| {
        *state == NodeState::Lost && (meta.replicas_on(*node) > 0 || meta.left_out.contains(node))
    };
    // A map without this node is too old to judge. Node ids grow, so `..me` has the older nodes.
    meta.map.node(me).is_some() && !meta.node_states.range(..me).any(is_needed)
}

impl Node {
    /// Deletes the replaced data, if there is any, once its replicas are rebuilt.
    pub(super) async fn delete_replaced_data(self: Arc<Self>) {
        let directories = kept_directories(&self.config).into_iter();
        let directories = Vec::from_iter(directories.map(|kept| kept.join(REPLACED)));
        let measure = move || {
            let found = Vec::from_iter(directories.into_iter().filter(|one| one.exists()));
            let bytes: u64 = found.iter().map(|one| size_bytes(one)).sum();
            (found, bytes)
        };
        // If the task fails, the data stays until the next start.
        let (found, bytes) = task::run_blocking(measure).await.unwrap_or_default();
        if found.is_empty() {
            return;
        }

        *self.problems.replaced_bytes.lock() = Some(bytes);
        let (mut meta, me) = (self.cluster().watch_meta(), self.config.node());
        if meta.wait_for(|meta| is_rebuilt(meta, me)).await.is_err() {
            return;
        }

        // An operator may have deleted some already, for their space.
        let delete = move || {
            let mut left = found.iter().filter(|one| one.exists());
            left.try_for_each(fs::remove_dir_all)
        };
        match task::run_blocking(delete).await {
            Ok(Ok(())) => {
                *self.problems.replaced_bytes.lock() = None;
                tracing::info!(bytes, "replicas rebuilt; deleted the damaged data");
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot delete the damaged data; the next start will retry");
            }
            // The task has panicked, or the node stops. The next start will retry.
            Err(_) => {}
        }
    }
}
