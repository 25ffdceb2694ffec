//! Reports: their copies, who may make them, their budget, their end, and erasure.

use bytes::Bytes;
use carillon_core::apply::received;
use carillon_core::command::{
    AdvanceWebhooks, ChangeMessage, CreateReport, EraseFromReport, ResolveReport, RunTimer,
    SpendBudget,
};
use carillon_core::contacts::consent::BUDGET_PERIOD_MS;
use carillon_core::moderation::reports::{
    FILTER_STATEMENTS_MAX, ProfileCopy, REPORT_EDITS_BYTES_MAX, RESOLVED_RETENTION_MS,
    ReportDecision, ReportId, ReportReason, ReportState, ReportSubject, Reporter, STATEMENTS_MAX,
    Statement,
};
use carillon_core::records::ReportRecord;
use carillon_core::text::Text;
use carillon_core::users::budget::Expense;
use carillon_core::webhooks::{TimelineId, WebhookPosition};
use carillon_core::{
    CommandError, MessageId, Reply, RequestId, Seq, SlotRange, TimestampMs, keys, read,
};

use crate::due::due_timers;
use crate::rules::chat::{Chat, conversation, rejected, user};

const DIRECT: &str = "direct:bob,eve";

fn about_eve(of: &str, seqs: &[u64]) -> ReportSubject {
    ReportSubject::Messages {
        conversation: conversation(of),
        user: user("eve"),
        seqs: seqs.iter().copied().map(Seq).collect(),
    }
}

fn request_id(id: &str) -> RequestId {
    id.parse().expect("a valid id")
}

/// The command that a gateway makes of a user's request.
fn command(chat: &Chat, by: &str, id: &str, subject: ReportSubject) -> CreateReport {
    let in_inbox = |of| received(&chat.view, &user(by), of, subject.seqs().to_vec());
    let reporter = Reporter {
        user: user(by),
        request_id: request_id(id),
        received: subject.conversation().and_then(in_inbox),
        has_paid: true,
    };
    let shown = |seq: &Seq| (*seq, Text::cut("on the device"));
    let statement = Statement {
        reason: ReportReason::Harassment,
        comment: Text::cut(&format!("{by} complains")),
        unverified_texts: subject.seqs().iter().map(shown).collect(),
    };
    let profile = ProfileCopy {
        changed_at: TimestampMs(1),
        encoded: "the profile".into(),
    };
    CreateReport {
        reporter: Some(Box::new(reporter)),
        statement: Box::new(statement),
        profile: subject.user().map(|_| Box::new(profile)),
        subject: Box::new(subject),
        has_webhook: true,
        originals: Vec::new(),
    }
}

fn report(chat: &mut Chat, by: &str, id: &str, subject: ReportSubject) -> Reply {
    let command = command(chat, by, id, subject);
    chat.apply(command).reply
}

fn queue(chat: &Chat, state: ReportState) -> Vec<ReportId> {
    read::report_ids(&chat.view, SlotRange::ALL, state, MessageId(0), 100)
}

fn only_open(chat: &Chat) -> (ReportId, ReportRecord) {
    let ids = queue(chat, ReportState::Open);
    assert_eq!(ids.len(), 1, "{ids:?}");
    (
        ids[0],
        read::report(&chat.view, ids[0]).expect("it is listed"),
    )
}

/// Eve edits or deletes her message.
fn change(chat: &mut Chat, of: &str, seq: u64, content: Option<Bytes>) {
    let command = ChangeMessage {
        conversation: conversation(of),
        actor: user("eve"),
        seq: Seq(seq),
        content,
        window_ms: u64::MAX,
    };
    let reply = chat.apply(command).reply;
    assert!(matches!(reply, Reply::MessageChanged(_)), "{reply:?}");
}

/// All contents that a report has, oldest first.
fn contents(chat: &Chat, id: ReportId) -> Vec<Bytes> {
    let mut all = Vec::new();
    for (_, copy) in read::unrestricted::reported_messages(&chat.view, id) {
        all.extend(copy.edits.into_iter().map(|edit| edit.content));
        all.push(copy.message.content);
    }
    all
}

fn resolve(chat: &mut Chat, report: ReportId, moderator: &str) -> Reply {
    let decision = Box::new(ReportDecision {
        is_upheld: true,
        moderator: Text::cut(moderator),
        comment: Text::default(),
        api_key_name: Text::default(),
    });
    chat.apply(ResolveReport { report, decision }).reply
}

/// The values of all keys of reports.
fn stored(chat: &Chat) -> Vec<Bytes> {
    let kinds = keys::REPORT..=keys::WEBHOOK_REPORT;
    let is_of_report = |key: &[u8]| keys::kind_of(key).is_some_and(|kind| kinds.contains(&kind));
    let all = chat.view.iter().filter(|(key, _)| is_of_report(key));
    all.map(|(_, value)| value.clone()).collect()
}

fn has_text(chat: &Chat, text: &str) -> bool {
    stored(chat)
        .iter()
        .any(|value| String::from_utf8_lossy(value).contains(text))
}

#[test]
fn report_keeps_all_contents_when_sender_edits_and_deletes() {
    let mut chat = Chat::new();
    chat.sent(DIRECT, "eve", "m");
    change(&mut chat, DIRECT, 1, Some("sorry".into()));
    assert_eq!(
        report(&mut chat, "bob", "r1", about_eve(DIRECT, &[1])),
        Reply::Done
    );
    change(&mut chat, DIRECT, 1, Some("worse".into()));
    let (id, _) = only_open(&chat);
    assert_eq!(contents(&chat, id), ["hello", "sorry"]);
    report(&mut chat, "bob", "r2", about_eve(DIRECT, &[1]));
    change(&mut chat, DIRECT, 1, None);
    report(&mut chat, "bob", "r3", about_eve(DIRECT, &[1]));
    assert_eq!(contents(&chat, id), ["hello", "sorry", "worse"]);
    assert_eq!(only_open(&chat).1.reporter_count, 1);
}

#[test]
fn later_matches_of_filters_replace_no_quote_and_no_reporter() {
    let mut chat = Chat::new();
    let subject = ReportSubject::User(user("eve"));
    let quote = |number: usize| format!("quote {number}.");
    for number in 0..STATEMENTS_MAX {
        let mut of_filter = command(&chat, "bob", "r", subject.clone());
        of_filter.reporter = None;
        of_filter.statement.reason = ReportReason::Filter;
        of_filter.statement.comment = Text::cut(&quote(number));
        // A node may repeat a command.
        for repeated in [of_filter.clone(), of_filter] {
            assert_eq!(chat.apply(repeated).reply, Reply::Done);
        }
    }
    assert_eq!(report(&mut chat, "bob", "r", subject), Reply::Done);
    let ids = queue(&chat, ReportState::Open);
    let count = |id: &ReportId| read::statements(&chat.view, *id).len();
    let counts: Vec<usize> = ids.iter().map(count).collect();
    assert_eq!(counts, [FILTER_STATEMENTS_MAX, FILTER_STATEMENTS_MAX + 1]);
    for text in (0..STATEMENTS_MAX).map(quote) {
        assert!(has_text(&chat, &text), "{text}");
    }
    assert!(has_text(&chat, "bob complains"));
}

#[test]
fn many_reporters_make_one_report_and_one_event() {
    let mut chat = Chat::new();
    let names: Vec<String> = (0..300).map(|number| format!("u{number}")).collect();
    chat.create(
        "team",
        "eve",
        &Vec::from_iter(names.iter().map(String::as_str)),
    );
    let (seq, _) = chat.sent("team", "eve", "m");
    for name in names.iter().chain(&names[..10]) {
        assert_eq!(
            report(&mut chat, name, "r", about_eve("team", &[seq])),
            Reply::Done
        );
    }
    let (id, record) = only_open(&chat);
    assert_eq!(record.reporter_count, 300);
    assert_eq!(read::statements(&chat.view, id).len(), STATEMENTS_MAX);
    let pending = |chat: &Chat, after: Option<&TimelineId>| {
        read::pending_webhook_timelines(&chat.view, SlotRange::ALL, after, 10)
    };
    let timeline = TimelineId::Report(id);
    assert_eq!(pending(&chat, None), std::slice::from_ref(&timeline));
    assert!(pending(&chat, Some(&timeline)).is_empty());
    let positions = vec![WebhookPosition {
        timeline,
        through: 1,
    }];
    chat.apply(AdvanceWebhooks { positions });
    assert!(pending(&chat, None).is_empty());
}

#[test]
fn user_reports_only_messages_that_they_received_or_may_read() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["eve"]);
    let (before, _) = chat.sent("team", "eve", "before");
    chat.add("team", "al", vec![user("bob")]);
    let (during, _) = chat.sent("team", "eve", "during");
    let (of_al, _) = chat.sent("team", "al", "other");
    let attempt =
        |chat: &mut Chat, by: &str, seq: u64| report(chat, by, "r", about_eve("team", &[seq]));
    for seq in [before, of_al, 99] {
        assert_eq!(
            attempt(&mut chat, "bob", seq),
            rejected(CommandError::NotReportable),
            "{seq}"
        );
    }
    chat.remove("team", "bob", &["bob"]);
    let (after, _) = chat.sent("team", "eve", "after");
    chat.deliver_all("team");
    for (by, seq) in [("zed", during), ("bob", before), ("bob", after)] {
        assert_eq!(
            attempt(&mut chat, by, seq),
            rejected(CommandError::NotAMember),
            "{by} {seq}"
        );
    }
    assert!(stored(&chat).is_empty());
    assert_eq!(attempt(&mut chat, "bob", during), Reply::Done);
}

#[test]
fn changed_profile_gets_its_own_report() {
    let mut chat = Chat::new();
    for (by, changed_at) in [("al", 1), ("bob", 1), ("cy", 2)] {
        let mut command = command(&chat, by, "r", ReportSubject::User(user("eve")));
        command
            .profile
            .as_mut()
            .expect("a user is reported")
            .changed_at = TimestampMs(changed_at);
        chat.apply(command);
    }
    let reports = queue(&chat, ReportState::Open).into_iter();
    let reports = reports.filter_map(|id| read::report(&chat.view, id));
    assert_eq!(
        Vec::from_iter(reports.map(|report| report.reporter_count)),
        [2, 1]
    );
}

#[test]
fn former_contents_of_a_report_are_limited() {
    let mut chat = Chat::new();
    for id in ["m1", "m2"] {
        let (seq, _) = chat.sent(DIRECT, "eve", id);
        for filler in 0..32_u8 {
            change(&mut chat, DIRECT, seq, Some(vec![filler; 65_536].into()));
        }
    }
    // Each edit has a timeline entry.
    assert_eq!(
        report(&mut chat, "bob", "r", about_eve(DIRECT, &[1, 34])),
        Reply::Done
    );
    let copies = read::unrestricted::reported_messages(&chat.view, only_open(&chat).0);
    assert_eq!((copies[0].1.edits.len(), copies[1].1.edits.len()), (32, 1));
    let edits = copies.iter().flat_map(|(_, copy)| &copy.edits);
    assert!(edits.map(|edit| edit.content.len()).sum::<usize>() <= REPORT_EDITS_BYTES_MAX);
}

#[test]
fn first_decision_stays_and_report_is_deleted_after_30_days() {
    let mut chat = Chat::new();
    chat.sent(DIRECT, "eve", "m");
    report(&mut chat, "bob", "r1", about_eve(DIRECT, &[1]));
    let (id, _) = only_open(&chat);
    let first = resolve(&mut chat, id, "mia");
    assert!(matches!(first, Reply::Resolution(_)), "{first:?}");
    let end = chat.now.later(RESOLVED_RETENTION_MS);
    chat.now = chat.now.later(1_000);
    assert_eq!(resolve(&mut chat, id, "max"), first);
    report(&mut chat, "bob", "r1", about_eve(DIRECT, &[1]));
    assert!(queue(&chat, ReportState::Open).is_empty(), "a retry");
    assert_eq!(queue(&chat, ReportState::Resolved), [id]);

    let due = |chat: &Chat, now| due_timers(&chat.view, now, 10).timers;
    assert!(due(&chat, end.later(-1)).is_empty());
    chat.now = end;
    for (at, timer) in due(&chat, end) {
        chat.apply(RunTimer { at, timer });
    }
    assert!(stored(&chat).is_empty() && due(&chat, end).is_empty());
    assert_eq!(
        resolve(&mut chat, id, "mia"),
        rejected(CommandError::ReportNotFound)
    );
}

#[test]
fn new_request_makes_a_new_report_when_the_old_one_is_resolved() {
    let mut chat = Chat::new();
    chat.sent(DIRECT, "eve", "m");
    report(&mut chat, "bob", "r1", about_eve(DIRECT, &[1]));
    let (old, _) = only_open(&chat);
    resolve(&mut chat, old, "mia");
    report(&mut chat, "bob", "r2", about_eve(DIRECT, &[1]));
    assert!(only_open(&chat).0 > old);
}

#[test]
fn erasure_deletes_what_the_user_wrote_from_reports() {
    let of_eve = ["hello", "on the device", "the profile"];
    for (erased, gone, kept) in [
        ("eve", &of_eve[..], &["bob complains"][..]),
        (
            "bob",
            &["bob complains", "on the device"][..],
            &["hello", "the profile"][..],
        ),
    ] {
        let mut chat = Chat::new();
        chat.sent(DIRECT, "eve", "m");
        report(&mut chat, "bob", "r", about_eve(DIRECT, &[1]));
        let (id, _) = only_open(&chat);
        let found = |chat: &Chat, of: &str| read::reports_with(&chat.view, id.slot, &user(of), 10);
        assert_eq!(
            (found(&chat, erased), found(&chat, "zed")),
            (vec![id], vec![])
        );
        assert!(gone.iter().all(|text| has_text(&chat, text)));
        chat.apply(EraseFromReport {
            report: id,
            user: user(erased),
        });
        assert!(
            found(&chat, erased).is_empty(),
            "the erasure of {erased} ends"
        );
        for text in gone.iter().chain(kept) {
            assert_eq!(
                has_text(&chat, text),
                kept.contains(text),
                "{text:?} without {erased}"
            );
        }
    }
}

#[test]
fn user_reports_at_most_the_budget_in_a_day() {
    let mut chat = Chat::new();
    let spend = |chat: &mut Chat, seq: u64| {
        let command = SpendBudget {
            user: user("bob"),
            // The same id does not make another subject free.
            expense: Expense::Report(request_id("r"), Box::new(about_eve(DIRECT, &[seq]))),
            per_day: 2,
        };
        chat.apply(command).reply
    };
    let until = chat.now.later(BUDGET_PERIOD_MS);
    for seq in [1, 1, 2, 2] {
        assert_eq!(spend(&mut chat, seq), Reply::Done);
    }
    assert_eq!(
        spend(&mut chat, 3),
        rejected(CommandError::ReportsLimit { max: 2, until })
    );
    chat.now = until;
    assert_eq!(spend(&mut chat, 3), Reply::Done);
}
