//! The progress of erasures, and the footprint index.

use carillon_core::command::{
    ChangeErasure, Command, ErasureChange, SlotFootprints, UpdateFootprints,
};
use carillon_core::contacts::consent::RecordOwner;
use carillon_core::erasure::footprints::Footprint;
use carillon_core::ids::{MessageId, Seq, Slot, TimestampMs};
use carillon_core::moderation::reports::ReportId;
use carillon_core::read::FootprintCursor;
use carillon_core::records::{ErasureProgress, FileRewrite};

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::id;

const NUMBER: MessageId = MessageId(500);

pub fn commands() -> Vec<Command> {
    let footprints = SlotFootprints {
        slot: Slot(300),
        items: vec![(id("ann"), Footprint::Texts(id("team")))],
    };
    let change = ErasureChange::Request(id("ann"));
    vec![
        Command::from(ChangeErasure { change }),
        Command::from(UpdateFootprints { footprints }),
    ]
}

pub fn add(forms: &mut Forms) {
    forms.add(&ErasureProgress {
        requested_at: TimestampMs(400),
        hidden: Some(NUMBER),
        finished_at: Some(TimestampMs(401)),
    });
    forms.add(&FileRewrite { through: NUMBER });
    forms.add_variants(&[
        ErasureChange::Request(id("ann")),
        ErasureChange::Hide(id("ann")),
        ErasureChange::RewriteFiles(NUMBER),
        ErasureChange::Finish(NUMBER),
    ]);
    forms.add_variants(&[
        Footprint::Entries(id("team"), 300),
        Footprint::Texts(id("team")),
        Footprint::Consent(RecordOwner::User(id("ann"))),
        Footprint::Report(ReportId::new(300, NUMBER).expect("a valid slot")),
    ]);
    forms.add_variants(&[
        FootprintCursor::Records(vec![7, 200]),
        FootprintCursor::Entries(id("team"), Seq(300)),
        FootprintCursor::Index(vec![7, 200]),
    ]);
}
