//! The commands, values and records of reports and moderators.

use carillon_core::command::{
    Command, CreateReport, EraseFromReport, ModerateMessage, ResolveReport,
};
use carillon_core::ids::{MessageId, Seq, Slot, TimestampMs};
use carillon_core::moderation::reports::{
    GroupCopy, OriginalCopy, ProfileCopy, ReportDecision, ReportId, ReportReason, ReportSubject,
    Reporter, Resolution, Statement,
};
use carillon_core::records::{
    EditRecord, MessageRecord, Reached, ReportRecord, ReportedMessageRecord, ReporterRecord,
    StatementRecord,
};
use carillon_core::users::budget::Expense;

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::{id, name, text};

pub const REPORT: ReportId = ReportId {
    number: MessageId(300),
    slot: Slot(7),
};

fn subject() -> ReportSubject {
    ReportSubject::Messages {
        conversation: id("team"),
        user: id("eve"),
        seqs: vec![Seq(300)],
    }
}

fn statement() -> Statement {
    Statement {
        reason: ReportReason::Hate,
        comment: text("rude"),
        unverified_texts: vec![(Seq(301), text("hi"))],
    }
}

fn profile() -> ProfileCopy {
    ProfileCopy {
        changed_at: TimestampMs(401),
        encoded: "profile".into(),
    }
}

pub fn resolution() -> Resolution {
    let decision = ReportDecision {
        is_upheld: true,
        moderator: text("mia"),
        comment: text("banned"),
        api_key_name: text("console"),
    };
    Resolution {
        decision,
        at: TimestampMs(402),
    }
}

pub fn commands() -> Vec<Command> {
    let reporter = Reporter {
        user: id("ann"),
        request_id: id("r-1"),
        received: Some(vec![Seq(302)]),
        has_paid: true,
    };
    vec![
        Command::from(CreateReport {
            subject: Box::new(subject()),
            reporter: Some(Box::new(reporter)),
            statement: Box::new(statement()),
            profile: Some(Box::new(profile())),
            has_webhook: false,
            originals: Vec::new(),
        }),
        Command::from(ResolveReport {
            report: REPORT,
            decision: Box::new(resolution().decision),
        }),
        Command::from(EraseFromReport {
            report: REPORT,
            user: id("ann"),
        }),
        Command::from(ModerateMessage {
            conversation: id("team"),
            seq: Seq(300),
            reactor: Some(id("eve")),
        }),
    ]
}

pub fn add(forms: &mut Forms) {
    forms.add_variants(&[
        ReportSubject::User(id("eve")),
        ReportSubject::Conversation(id("team")),
        subject(),
    ]);
    forms.add_variants(&[
        ReportReason::Spam,
        ReportReason::Harassment,
        ReportReason::Hate,
        ReportReason::SexualContent,
        ReportReason::Violence,
        ReportReason::ChildSafety,
        ReportReason::Other,
        ReportReason::Filter,
    ]);
    forms.add(&ReportRecord {
        subject: subject(),
        reason: ReportReason::Hate,
        created_at: TimestampMs(400),
        reporter_count: 301,
        senders: vec![id("bob")],
        profile: Some(profile()),
        resolution: Some(resolution()),
        group: None,
    });
    let message = MessageRecord {
        message_id: MessageId(300),
        sender: id("eve"),
        client_message_id: Some(id("m-1")),
        at: TimestampMs(400),
        countable: true,
        content: "hi".into(),
        changes: None,
        deletes: None,
        is_withheld: false,
        reached: None,
        expires: None,
        reads: None,
        is_unlisted: false,
        changed: None,
        last_message: None,
    };
    let edits = vec![EditRecord {
        until: TimestampMs(401),
        content: "ho".into(),
    }];
    forms.add(&ReportedMessageRecord { message, edits });
    forms.add(&ReporterRecord {
        request_id: id("r-1"),
    });
    forms.add(&StatementRecord {
        reporter: Some(id("ann")),
        at: TimestampMs(400),
        statement: statement(),
    });
    forms.add_variants(&[
        Expense::Contacts(vec![id("bob")]),
        Expense::Upload {
            id: 7,
            size_bytes: 300,
        },
        Expense::Report(id("r-1"), Box::new(subject())),
        Expense::FilterReport(300),
        Expense::Storage {
            id: 7,
            size_bytes: 300,
        },
        Expense::NotesReport(300),
    ]);
    forms.add(&Reached {
        users: vec![id("bob")],
        has_all: true,
    });
    forms.add(&GroupCopy {
        name: name("Team"),
        profile: Default::default(),
        authors: vec![id("bob")],
    });
    forms.add(&OriginalCopy {
        sender: id("bob"),
        at: TimestampMs(400),
        content: "hi".into(),
    });
}
