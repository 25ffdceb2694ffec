//! The commands and records about uploaded files.

use carillon_core::command::{ChangeFile, Command};
use carillon_core::files::{
    Audience, FileChange, FileInfo, FileTimer, Holder, MediaId, ReferenceCheck,
};
use carillon_core::ids::{MessageId, TimestampMs};
use carillon_core::records::{FileRecord, FileState, ReferenceRecord};

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::{id, text};

const FILE: MediaId = MediaId(7);
const CHECK: MessageId = MessageId(300);

pub fn commands() -> Vec<Command> {
    vec![Command::from(ChangeFile {
        file: FILE,
        change: FileChange::Delete,
    })]
}

pub fn add(forms: &mut Forms) {
    let team = || Holder::Conversation(id("team"));
    let info = || {
        Box::new(FileInfo {
            uploader: id("ann"),
            name: text("a.png"),
            mime_type: "image/png".to_owned(),
        })
    };
    forms.add_variants(&[team(), Holder::User(id("ann"))]);
    forms.add_variants(&[
        FileTimer::ReportUse(CHECK, FILE, team()),
        FileTimer::ReleaseAll(id("team")),
        FileTimer::CheckReference(CHECK, FILE, team()),
        FileTimer::Delete(FILE),
    ]);
    forms.add_variants(&[
        FileChange::Create {
            info: info(),
            cluster_id: "c1".to_owned(),
            unused_ms: 400,
        },
        FileChange::Refer {
            holder: team(),
            by: id("bob"),
            name: text("b.png"),
        },
        FileChange::Recheck(team()),
        FileChange::Checked {
            holder: team(),
            check: CHECK,
            audience: Some(Audience::Members),
            delay_ms: 400,
        },
        FileChange::Delete,
        FileChange::Purged,
        FileChange::Remove,
        FileChange::Postpone { delay_ms: 400 },
    ]);
    forms.add_variants(&[
        FileState::Stored(info()),
        FileState::Deleted(id("ann")),
        FileState::Purged,
    ]);
    forms.add(&FileRecord {
        cluster_id: "c1".to_owned(),
        state: FileState::Stored(info()),
        delete_at: Some(TimestampMs(400)),
        references: 6,
        released: 5,
        was_used: true,
        first_holders: vec![team()],
    });
    forms.add_variants(&[
        Audience::Everyone,
        Audience::Outsiders,
        Audience::Unknown,
        Audience::Members,
    ]);
    forms.add(&ReferenceRecord {
        audience: Audience::Unknown,
        is_released: true,
        removable_at: TimestampMs(500),
        check: Some(ReferenceCheck {
            at: TimestampMs(400),
            id: CHECK,
        }),
    });
}
