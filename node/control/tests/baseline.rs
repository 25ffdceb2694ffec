//! `apply_meta` leaves the same state as each earlier release, for the commands of that release.

#[path = "../../core/tests/baseline/logs.rs"]
mod logs;

use std::cell::RefCell;
use std::collections::BTreeSet;

use carillon_codec::{Decode, Encode, Record as _};
use carillon_control::map::{self, ClusterVersion, MetaCommand, MetaReply, MetaState};

const FILE: &str = "meta-logs";
/// The number of commands that are recorded of one test.
const ENTRIES_MAX: usize = 10_000;

#[derive(Decode, Encode)]
struct Entry {
    /// The state before the command, unless the previous entry has left it.
    state: Option<MetaState>,
    command: MetaCommand,
}

impl Entry {
    /// Returns the reply, and the checksum of the state.
    fn apply(&self, state: &mut MetaState) -> (MetaReply, u64) {
        if let Some(own) = &self.state {
            state.clone_from(own);
        }
        let reply = map::apply_meta(state, self.command.clone());
        (reply, logs::hash(&[&state.encoded()]))
    }
}

thread_local! {
    static LAST: RefCell<MetaState> = RefCell::default();
}

/// Applies a command, and records it during `make baseline`.
pub fn apply_meta(state: &mut MetaState, command: MetaCommand) -> MetaReply {
    // A later release gives the next version its own rules.
    let is_released = state.cluster_version <= ClusterVersion::MAX;
    // Some tests apply commands that no log can have.
    let is_valid = || MetaCommand::decode(&command.encoded()).is_ok();
    if is_released && logs::is_recording(ENTRIES_MAX) && is_valid() {
        LAST.with_borrow_mut(|last| {
            let entry = Entry {
                state: (last != state).then(|| state.clone()),
                command: command.clone(),
            };
            let mut bytes = Default::default();
            entry.write(&mut bytes);
            logs::record(FILE, 0, &bytes, entry.apply(last).1);
        });
    }
    map::apply_meta(state, command)
}

#[test]
fn old_logs_of_the_meta_group_leave_the_same_bytes() {
    for file in logs::files(FILE) {
        let mut accepted = BTreeSet::new();
        let apply = |state: &mut MetaState, entry: &Entry| {
            let (reply, checksum) = entry.apply(state);
            if !matches!(reply, MetaReply::Rejected(_)) {
                // The second byte follows the version of the record.
                accepted.insert(entry.command.encoded()[1]);
                if let MetaCommand::WithActor(with_actor) = &entry.command {
                    accepted.insert(with_actor.command.encoded()[1]);
                }
            }
            checksum
        };
        logs::replay(&file, apply, |entry| format!("{:?}", entry.command));
        logs::check_complete::<MetaCommand>(&file, "MetaCommand", &accepted);
    }
}
