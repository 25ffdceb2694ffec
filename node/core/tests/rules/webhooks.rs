//! Webhooks: which entries and missed messages are pending, until the application backend has
//! accepted them.

use carillon_core::command::{AckCursor, AdvanceWebhooks, ChangeAccount, ChangeMessage};
use carillon_core::read::{self, MissedMessagesPage};
use carillon_core::users::AccountChange;
use carillon_core::users::settings::NotificationLevel;
use carillon_core::webhooks::{TimelineId, WebhookPolicy, WebhookPosition};
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, user};

/// The maximum number of messages in a page. The tests use fewer.
const LIMIT: usize = 100;
const BYTES_MAX: usize = 1 << 20;

/// Creates a chat with all webhooks enabled.
pub fn chat_with_webhooks() -> Chat {
    let webhooks = WebhookPolicy {
        entries: true,
        missed: true,
    };
    Chat {
        webhooks,
        ..Chat::new()
    }
}

fn of_group(id: &str) -> TimelineId {
    TimelineId::Conversation(conversation(id))
}

fn of_inbox(id: &str) -> TimelineId {
    TimelineId::Inbox(user(id))
}

impl Chat {
    fn advance_webhooks(&mut self, timeline: TimelineId, through: u64) {
        let positions = vec![WebhookPosition { timeline, through }];
        self.apply(AdvanceWebhooks { positions });
    }

    fn pending_webhooks(&self) -> Vec<TimelineId> {
        let mut all = Vec::new();
        // Pages with one timeline each must give the same result as one large page.
        while let [next] =
            &read::pending_webhook_timelines(&self.view, SlotRange::ALL, all.last(), 1)[..]
        {
            all.push(next.clone());
        }
        assert_eq!(
            read::pending_webhook_timelines(&self.view, SlotRange::ALL, None, LIMIT),
            all
        );
        all
    }

    /// Returns the entries of a group with pending webhooks.
    fn pending_webhooks_of(&self, id: &str) -> Option<Vec<u64>> {
        let page = read::pending_webhook_entries(&self.view, &conversation(id), LIMIT, BYTES_MAX)?;
        Some(page.messages.iter().map(|(seq, _)| seq.0).collect())
    }

    fn missed(&self, of: &str) -> Option<MissedMessagesPage> {
        read::missed(&self.view, &user(of), self.now, LIMIT)
    }

    /// Returns the seqs of a user's missed messages, each with whether it mentions the user.
    pub fn missed_seqs(&self, of: &str) -> Vec<(u64, bool)> {
        let missed = self.missed(of).expect("the inbox has pending entries");
        assert!(missed.is_end);
        let messages = missed.messages.into_iter();
        messages
            .map(|message| (message.seq.0, message.mentions_user))
            .collect()
    }
}

#[test]
fn no_webhook_records_are_written_when_webhooks_are_disabled() {
    let mut chat = Chat::new();
    chat.create("team", "ann", &["bob"]);
    chat.sent("team", "ann", "m1");
    chat.deliver_all("team");
    assert_eq!(chat.pending_webhooks(), []);
    assert_eq!(chat.pending_webhooks_of("team"), None);
    assert_eq!(chat.missed("bob"), None);
}

#[test]
fn timeline_webhooks_are_pending_until_acknowledged() {
    let mut chat = chat_with_webhooks();
    chat.create("team", "ann", &["bob"]);
    chat.sent("team", "ann", "m1");
    assert_eq!(chat.pending_webhooks_of("team"), Some(vec![1, 2]));
    chat.advance_webhooks(of_group("team"), 1);
    assert_eq!(chat.pending_webhooks_of("team"), Some(vec![2]));
    chat.sent("team", "bob", "m2");
    // A late command of the previous leader does not move the position back.
    chat.advance_webhooks(of_group("team"), 1);
    assert_eq!(chat.pending_webhooks_of("team"), Some(vec![2, 3]));
    assert_eq!(chat.pending_webhooks(), [of_group("team")]);
    chat.advance_webhooks(of_group("team"), 3);
    assert_eq!(chat.pending_webhooks_of("team"), None);
    assert_eq!(chat.pending_webhooks(), []);
    chat.advance_webhooks(of_group("team"), 2);
    chat.sent("team", "bob", "m3");
    assert_eq!(chat.pending_webhooks_of("team"), Some(vec![4]));
}

#[test]
fn message_without_device_receipt_is_missed() {
    let mut chat = chat_with_webhooks();
    chat.create("team", "ann", &["bob", "cy"]);
    for id in ["m1", "m2", "m3"] {
        chat.sent("team", "ann", id);
    }
    chat.deliver_all("team");
    assert_eq!(
        chat.missed_seqs("bob"),
        [(2, false), (3, false), (4, false)]
    );
    assert_eq!(
        chat.missed("ann"),
        None,
        "senders do not miss their own messages"
    );
    let device = DeviceId::copied("phone").expect("a valid id");
    let ack = AckCursor {
        user: user("bob"),
        device,
        inbox_seq: InboxSeq(2),
    };
    chat.apply(ack);
    assert_eq!(chat.missed_seqs("bob"), [(3, false), (4, false)]);
    assert_eq!(chat.read("team", "cy", 4, None), Ok((4, 0)));
    assert_eq!(
        chat.missed_seqs("cy"),
        [],
        "messages that were read on any device are not missed"
    );
    let all = chat.missed("bob").expect("bob missed messages").through;
    chat.advance_webhooks(of_inbox("bob"), all.0);
    assert_eq!(chat.missed("bob"), None);
}

#[test]
fn muted_or_deleted_message_is_not_missed() {
    let mut chat = chat_with_webhooks();
    chat.create("team", "ann", &["bob"]);
    chat.deliver_all("team");
    chat.choose_level("team", "bob", Some(NotificationLevel::Mentions));
    chat.sent("team", "ann", "m1");
    chat.deliver_all("team");
    assert_eq!(chat.missed_seqs("bob"), []);
    chat.choose_level("team", "bob", None);
    assert_eq!(chat.missed_seqs("bob"), [(2, false)]);
    let delete = ChangeMessage {
        conversation: conversation("team"),
        actor: user("ann"),
        seq: Seq(2),
        content: None,
        window_ms: 60_000,
    };
    chat.apply(delete);
    chat.deliver_all("team");
    assert_eq!(
        chat.missed_seqs("bob"),
        [],
        "a deleted message is not missed"
    );
}

#[test]
fn banned_or_deleted_user_misses_nothing() {
    let ban = AccountChange::Ban {
        until: None,
        reason: Default::default(),
    };
    for change in [ban, AccountChange::Delete] {
        let mut chat = chat_with_webhooks();
        chat.create("team", "ann", &["bob", "cy"]);
        let user = user("bob");
        chat.apply(ChangeAccount { user, change });
        chat.sent("team", "ann", "m1");
        chat.deliver_all("team");
        assert_eq!(chat.missed_seqs("bob"), []);
        assert_eq!(chat.missed_seqs("cy"), [(2, false)]);
    }
}
