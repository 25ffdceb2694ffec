//! The commands and records of push targets and notifications.

use carillon_core::command::*;
use carillon_core::explanation::{Cause, Explanation, MessageKey, Question, Stage, Step};
use carillon_core::ids::{MessageId, Seq, Slot, TimestampMs};
use carillon_core::jobs::timers::Timer;
use carillon_core::jobs::{Due, DueJob, Job, Priority};
use carillon_core::notifications::push::*;
use carillon_core::notifications::*;
use carillon_core::read::LargeGroupSummary;
use carillon_core::records::{
    Attempt, LastMessage, MembersMarker, NotificationRecord, PushDevices, PushTargetRecord,
    TargetProgress, TokenOwners,
};
use carillon_core::users::credential::Credential;
use carillon_core::users::settings::NotificationLevel;

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::{id, text};

const DUE: Due = Due {
    priority: Priority::Group,
    at: TimestampMs(410),
};
const ATTEMPT: AttemptId = AttemptId {
    at: TimestampMs(411),
    seq: Some(Seq(310)),
};
const REQUEST: Request = Request {
    kind: RequestKind::Support,
    seq: Seq(311),
};

pub fn owner() -> TokenOwner {
    TokenOwner {
        user: id("ann"),
        device: id("phone"),
        registration: MessageId(312),
    }
}

fn destination() -> Destination {
    Destination {
        app_id: text("app"),
        address: Address::WebPush(text("url")),
        keys: Some(TargetKeys {
            public_key: "key".into(),
            auth_secret: "secret".into(),
        }),
    }
}

fn result() -> PushResult {
    PushResult {
        outcome: Outcome::Rejected,
        status: 403,
        message: text("no"),
        at: TimestampMs(412),
    }
}

fn content() -> CustomContent {
    CustomContent {
        title: text("title"),
        text: text("text"),
        data: text("data"),
        is_urgent: true,
    }
}

fn announcement() -> Announcement {
    Announcement {
        messages: Some(NewMessages {
            first: Seq(313),
            last: Seq(314),
            at: TimestampMs(413),
            has_mention: true,
            is_channel: false,
        }),
        removed: Some((Seq(315), Seq(316))),
        waiting: Some((Seq(317), TimestampMs(414))),
    }
}

pub fn commands() -> Vec<Command> {
    let (token, subject) = (TokenHash(7), Subject::Conversation(id("team")));
    vec![
        Command::from(SetPushTarget {
            credential: Credential::ApiKey(7_001),
            user: id("ann"),
            device: id("phone"),
            destination: destination(),
        }),
        Command::from(ChangePushTarget {
            user: id("ann"),
            device: id("phone"),
            change: PushTargetChange::Delete,
        }),
        Command::from(ClaimPushToken {
            token,
            owner: owner(),
        }),
        Command::from(ReleasePushToken {
            token,
            registration: MessageId(300),
        }),
        Command::from(SendNotification {
            user: id("ann"),
            id: id("n-1"),
            content: content(),
        }),
        Command::from(NotifyMembers {
            conversation: id("team"),
            announcement: announcement(),
            priority: Priority::Bulk,
            users: vec![id("bob")],
        }),
        Command::from(BeginNotifications {
            steps: vec![NotificationStep {
                user: id("ann"),
                subject: subject.clone(),
                version: MessageId(300),
                at: TimestampMs(400),
                candidate: Some(Candidate {
                    kind: NotificationKind::Mention,
                    seq: Seq(301),
                    sender: Some(id("bob")),
                }),
                targets: vec![(id("phone"), TargetStep::Settle(None))],
            }],
        }),
        Command::from(CompleteNotifications {
            reports: vec![PushReport {
                user: id("ann"),
                device: id("phone"),
                registration: MessageId(300),
                attempt: Some((subject, ATTEMPT)),
                result: result(),
            }],
        }),
        Command::from(AdvanceJob {
            job: DueJob {
                slot: Slot(300),
                due: DUE,
                job: Job::Members(id("team")),
            },
            step: JobStep::Finish,
        }),
    ]
}

pub fn add(forms: &mut Forms) {
    add_variants(forms);
    add_records(forms);
    forms.add(&SourceQuery {
        user: id("ann"),
        conversation: id("team"),
        unread: Some((Seq(300), Seq(302))),
        only_mentions: true,
        mentioned: vec![Seq(301)],
        request: Some(REQUEST),
        blocked: vec![id("eve")],
    });
    forms.add(&Question {
        conversation: id("team"),
        user: id("ann"),
        message: MessageKey::Seq(Seq(300)),
        now: TimestampMs(400),
    });
    let mut explanation = Explanation::default();
    let step = Step::unknown(Stage::Inbox, Cause::NoRecord, "hi".to_owned());
    explanation.steps.push(step);
    forms.add(&explanation);
    forms.add(&SummaryQuery {
        user: id("ann"),
        conversation: id("team"),
        read_seq: Seq(300),
    });
    forms.add(&LargeGroupSummary {
        is_large: true,
        last_seq: Seq(300),
        last_message: LastMessage::default(),
        notifies_all: false,
        has_news: false,
        unread: 301,
        mentions: 302,
        next_mention: Seq(303),
    });
}

fn add_variants(forms: &mut Forms) {
    let (registration, at) = (MessageId(300), TimestampMs(400));
    forms.add_variants(&[
        Address::Apns {
            token: text("ab"),
            is_sandbox: true,
        },
        Address::FcmFid(text("fid")),
        Address::FcmToken(text("token")),
        Address::WebPush(text("url")),
        Address::Webhook(text("token")),
    ]);
    forms.add(&Address::FcmFid(text("fid")).token_hash(Default::default()));
    forms.add_variants(&[
        PushTargetChange::Delete,
        PushTargetChange::Revoke(registration),
        PushTargetChange::Confirm(registration),
    ]);
    forms.add_variants(&[
        Outcome::Accepted,
        Outcome::Unavailable {
            retry_after_ms: 300,
        },
        Outcome::Rejected,
        Outcome::Unregistered { since: Some(at) },
        Outcome::Untrusted,
    ]);
    let subjects = [
        Subject::Conversation(id("team")),
        Subject::Custom(id("n-1")),
    ];
    forms.add_variants(&subjects);
    forms.add_variants(&Vec::from_iter(Priority::all()));
    forms.add_variants(&[
        RequestKind::Contact,
        RequestKind::Invitation,
        RequestKind::Support,
        RequestKind::Join,
        RequestKind::Mention,
    ]);
    forms.add_variants(&[
        NotificationKind::Message,
        NotificationKind::Mention,
        NotificationKind::Request,
        NotificationKind::Support,
        NotificationKind::Custom,
        NotificationKind::JoinRequest,
    ]);
    forms.add_variants(&[
        TargetStep::Wait(at),
        TargetStep::Settle(Some(Seq(300))),
        TargetStep::Attempt(registration),
    ]);
    forms.add_variants(&[
        Job::Notify(id("ann"), subjects[0].clone()),
        Job::Members(id("team")),
        Job::Mentions(id("team"), Seq(300)),
        Job::Release(TokenHash(7), registration),
        Job::Timer(Timer::Trim(id("team"))),
        Job::Ledger(crate::stored_forms::ledger::entry()),
        Job::Erase(id("ann")),
    ]);
    forms.add_variants(&[
        JobStep::Postpone,
        JobStep::Finish,
        JobStep::Page {
            announcement: Box::new(announcement()),
            after: Some(id("ann")),
            next: Some(id("bob")),
        },
    ]);
}

fn add_records(forms: &mut Forms) {
    forms.add(&PushDevices {
        devices: vec![id("phone")],
    });
    forms.add_variants(&[
        Credential::Anonymous,
        Credential::ApiKey(7_001),
        Credential::Token {
            issuer: 7_002,
            thumbprint: 7_003,
            key_id: 7_004,
            is_fetched: true,
            issued_at: TimestampMs(7_005),
        },
    ]);
    forms.add(&PushTargetRecord {
        credential: Credential::ApiKey(7_001),
        registration: MessageId(300),
        is_confirmed: true,
        registered_at: TimestampMs(400),
        destination: destination(),
        last_result: Some(result()),
    });
    forms.add(&TokenOwners {
        owners: vec![owner()],
    });
    forms.add(&NotificationRecord {
        version: MessageId(300),
        due: Some(DUE),
        priority: Priority::Direct,
        changed_at: TimestampMs(400),
        messages: Some(MessageSpan {
            first: Seq(301),
            last: Seq(302),
            default_level: NotificationLevel::All,
        }),
        request: Some(REQUEST),
        custom: Some((Seq(303), content())),
        targets: vec![TargetProgress {
            device: id("phone"),
            settled: Some(Seq(304)),
            is_shown: true,
            waits_since: Some(TimestampMs(401)),
            check_at: Some(TimestampMs(402)),
            retry_at: TimestampMs(403),
            failures: 5,
            attempt: Some(Attempt {
                id: ATTEMPT,
                settled: Some(Seq(305)),
                was_shown: false,
            }),
        }],
    });
    forms.add(&MembersMarker {
        due: DUE,
        current: announcement(),
        has_begun: true,
        after: Some(id("ann")),
        next: Announcement::default(),
    });
}
