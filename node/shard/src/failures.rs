//! Applies log entries so that a bad block or a bug stops one replica, and not the node.
//!
//! A *bad block* is damage in the state on this disk. The state machines of the shards and of the
//! meta group use this module. It catches the panic, and names the failed entry and its command. An
//! operator can then skip the entry. Leaders reject commands with the same hash afterwards, because
//! the sender would retry and stop the shard again. Other releases, which may have a fix, do not.
//!
//! Has no state.

use std::sync::LazyLock;

use bytes::Bytes;
use carillon_codec::DecodeError;
use carillon_config::unsupported_reason;
use carillon_core::command::{BatchReader, Command, Numbered, cluster_version_of};
use carillon_core::ids::ShardId;
use carillon_core::version::ClusterVersion;
use carillon_log::failpoint;
use carillon_process::exit::die;
use carillon_raft::{CommittedEntry, FailedEntry};
use carillon_store::contain;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum length of the cause in a status, in bytes. The log has all of it.
const REASON_BYTES_MAX: usize = 400;
/// With the failpoint `shard.planted_bug`, an entry with this text panics after its commands.
const PLANTED_BUG: &str = "planted bug";
static HAS_PLANTED_BUG: LazyLock<bool> =
    LazyLock::new(|| failpoint::due("shard.planted_bug").is_some());

/// Identifies an encoded command in all its attempts. Those differ in the router's number, and those
/// of a send in more.
pub(crate) fn command_hash(command: &Bytes) -> u64 {
    if let Ok(Command::SendMessage(send)) = Command::decode(command) {
        let ids = [
            send.conversation.as_bytes(),
            send.sender.as_bytes(),
            send.client_message_id.as_bytes(),
        ];
        return xxh3_64(&ids.join(&0));
    }
    xxh3_64(Numbered::split(command).1)
}

/// The value from a log entry. Panics if it does not decode, although it has passed the log's checksums.
pub(crate) fn decoded<T>(result: Result<T, DecodeError>) -> T {
    result.unwrap_or_else(|error| {
        panic!("cannot decode the entry, which a newer release may have written: {error}")
    })
}

/// Ends the process if this release lacks the rules for an entry, in a state with this version. The
/// entry may arrive before the news of the upgrade, and must not look like one to skip.
pub(crate) fn exit_if_unsupported(payload: &[u8], state: ClusterVersion) {
    let version = cluster_version_of(payload).map_or(state, |batch| batch.max(state));
    if let Some(why) = unsupported_reason(version) {
        die(&why);
    }
}

/// Runs `apply` for the payload of an entry. It must count the commands that it has finished.
///
/// # Errors
/// When it meets a bad block or panics. The caller must undo its changes.
pub(crate) fn apply_contained<T>(
    shard: ShardId,
    entry: &CommittedEntry,
    payload: &Bytes,
    apply: impl FnOnce(&mut usize) -> T,
) -> Result<T, FailedEntry> {
    // An entry that does not decode has no commands here, and so gets the hash 0.
    let commands = || {
        let commands = BatchReader::new(payload.clone()).and_then(BatchReader::into_bytes);
        commands.unwrap_or_default()
    };
    let mut finished = 0;
    let applied = contain(|| {
        let value = apply(&mut finished);
        if *HAS_PLANTED_BUG && let Some(at) = commands().iter().position(has_planted_bug) {
            finished = at;
            panic!("{PLANTED_BUG}");
        }
        value
    });
    applied.map_err(|interruption| {
        let (index, term, mut reason) = (entry.index, entry.term, interruption.to_string());
        tracing::error!(
            shard = shard.0,
            index,
            reason,
            "cannot apply a log entry; the replica stops there"
        );
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        FailedEntry {
            index,
            term,
            proposed_here: entry.proposed_here,
            // The number of finished commands is the index of the one that has failed.
            // The hash is also 0 if the failure came after the last command.
            command_hash: commands().get(finished).map_or(0, command_hash),
            reason,
        }
    })
}

/// Whether a command has the text with which tests cause a failed entry.
fn has_planted_bug(command: &Bytes) -> bool {
    let mut windows = command.windows(PLANTED_BUG.len());
    // An audit record repeats the text of its call, and would stop a second shard.
    let inner = command.slice_ref(Numbered::split(command).1);
    windows.any(|window| window == PLANTED_BUG.as_bytes())
        && !matches!(Command::decode(&inner), Ok(Command::StoreAuditRecord(_)))
}
