//! The fixture of these tests: one shard with its clock, and short methods that apply commands.

use std::cell::Cell;

use bytes::Bytes;
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    AddMembers, AdvanceOutbox, ChangeGroup, CreateGroup, Deliver, RemoveMembers, SendMessage,
    UpdateConversationState,
};
use carillon_core::contacts::consent::Who;
use carillon_core::groups::settings::{GroupChange, SettingsChange};
use carillon_core::inbox::conversation_state::{ConversationStateChange, ReadMarker};
use carillon_core::memory::MemoryView;
use carillon_core::read::{
    self, LargeGroupSummaries, RowCursor, RowFilter, RowsPage, RowsQuery, inbox_page,
    large_group_summary, large_rows, recipients, rows_page,
};
use carillon_core::records::{ConversationKind, InboxEntry, ShardClock};
use carillon_core::reply::{MessageChanged, MessageSent};
use carillon_core::tenants::Tenancy;
use carillon_core::timeline::annotations::Revision;
use carillon_core::version::ClusterVersion;
use carillon_core::view::{ReadView, ScanCallback};
use carillon_core::webhooks::WebhookPolicy;
use carillon_core::*;

use crate::rules::counting::{Cost, CountingView};
use crate::{baseline, footprints};

pub const START: TimestampMs = TimestampMs(MESSAGE_ID_EPOCH_MS + 1_000);

pub fn user(id: &str) -> UserId {
    UserId::copied(id).expect("a valid id")
}

pub fn users(ids: &[&str]) -> Vec<UserId> {
    ids.iter().map(|id| user(id)).collect()
}

pub fn conversation(id: &str) -> ConversationId {
    ConversationId::copied(id).expect("a valid id")
}

/// Returns a command that sends a short text message.
pub fn hello(to: &str, sender: &str, id: &str) -> SendMessage {
    SendMessage {
        conversation: conversation(to),
        sender: user(sender),
        client_message_id: ClientMessageId::copied(id).expect("a valid id"),
        content: Bytes::from_static(b"hello"),
        can_message: Some(Who::Everyone),
        expiry: None,
        first_attempt: None,
        consenting: None,
    }
}

/// One shard with its clock.
pub struct Chat {
    pub view: MemoryView,
    pub clock: ShardClock,
    pub now: TimestampMs,
    /// A test can raise it, as an upgrade does.
    pub cluster_version: ClusterVersion,
    /// The enabled webhooks.
    pub webhooks: WebhookPolicy,
    pub inbox_ttl_s: u32,
    pub push_delay_ms: Option<u32>,
    pub tenancy: Tenancy,
    /// The number of applied commands; none after one of cluster version 1, which writes no footprints.
    pub indexed_commands: Option<u32>,
}

impl Chat {
    pub fn new() -> Chat {
        Chat {
            view: MemoryView::new(),
            clock: ShardClock::default(),
            now: START,
            cluster_version: ClusterVersion::MAX,
            webhooks: WebhookPolicy::NONE,
            inbox_ttl_s: 0,
            push_delay_ms: None,
            tenancy: Tenancy::default(),
            indexed_commands: Some(0),
        }
    }

    pub fn apply(&mut self, command: impl Into<Command>) -> Effects {
        self.apply_counted(command).0
    }

    /// Applies a command, and counts its reads and writes.
    pub fn apply_counted(&mut self, command: impl Into<Command>) -> (Effects, Cost) {
        let batch_context = BatchContext {
            cluster_version: self.cluster_version,
            webhooks: self.webhooks,
            inbox_ttl_s: self.inbox_ttl_s,
            push_delay_ms: self.push_delay_ms,
            tenancy: self.tenancy,
        };
        let command = command.into();
        let shard = baseline::Shard::whole(ShardId(1), self.clock);
        baseline::record(&self.view, shard, (batch_context, self.now), &command);
        let mut cx = ApplyContext::new(ShardId(1), SlotRange::ALL, self.now, &mut self.clock)
            .with_batch_context(batch_context);
        let mut view = CountingView::new(&mut self.view);
        let result = (apply(&mut view, &mut cx, command), view.cost());
        self.check_footprints();
        result
    }

    /// Checks the footprint index after each of the first commands, and then ever more rarely.
    fn check_footprints(&mut self) {
        let is_indexed = self.cluster_version >= ClusterVersion::V2;
        let counted = self.indexed_commands.filter(|_| is_indexed);
        self.indexed_commands = counted.map(|commands| commands + 1);
        let Some(commands) = counted.filter(|_| self.view.len() <= footprints::KEYS_MAX) else {
            return;
        };
        if commands < 32 || commands.is_power_of_two() {
            assert_eq!(footprints::missing(&self.view), []);
        }
        if commands >= 4 && commands.is_power_of_two() {
            footprints::compare_with_scan(&self.view);
        }
    }

    pub fn send(&mut self, to: &str, sender: &str, id: &str) -> Reply {
        self.apply(hello(to, sender, id)).reply
    }

    pub fn sent(&mut self, to: &str, sender: &str, id: &str) -> (u64, bool) {
        match self.send(to, sender, id) {
            Reply::Sent(MessageSent { seq, duplicate, .. }) => (seq.0, duplicate),
            other => panic!("the message was not sent: {other:?}"),
        }
    }

    pub fn create(&mut self, id: &str, creator: &str, members: &[&str]) -> Reply {
        let command = CreateGroup {
            conversation: conversation(id),
            name: ConversationName::parse("a group").expect("a valid name"),
            creator: user(creator),
            members: users(members),
            request_id: RequestId::copied("request").expect("a valid id"),
            kind: ConversationKind::Group,
            settings: Box::default(),
            consent: None,
        };
        self.apply(command).reply
    }

    pub fn add(&mut self, to: &str, actor: &str, members: Vec<UserId>) -> Reply {
        let command = AddMembers {
            conversation: conversation(to),
            actor: user(actor),
            members,
            consent: None,
        };
        self.apply(command).reply
    }

    pub fn remove(&mut self, to: &str, actor: &str, members: &[&str]) -> Reply {
        let command = RemoveMembers {
            conversation: conversation(to),
            actor: user(actor),
            members: users(members),
            banned_until: None,
        };
        self.apply(command).reply
    }

    /// Changes the settings of a group whose owner is `al`.
    pub fn change_settings(&mut self, of: &str, change: SettingsChange) {
        let effects = self.apply(ChangeGroup {
            conversation: conversation(of),
            actor: user("al"),
            change: GroupChange::Settings(change),
        });
        assert!(
            matches!(effects.reply, Reply::GroupChanged(_)),
            "{effects:?}"
        );
    }

    /// Moves a user's read position. Returns the new position and the number of unread messages.
    pub fn read(
        &mut self,
        to: &str,
        of: &str,
        seq: u64,
        verified_end: Option<u64>,
    ) -> Result<(u64, u32), CommandError> {
        match self.apply(read_through(to, of, seq, verified_end)).reply {
            Reply::ConversationState(state) => Ok((state.row.read_seq.0, state.row.unread)),
            Reply::Rejected(error) => Err(error),
            other => panic!("unexpected reply to a read position: {other:?}"),
        }
    }

    /// Delivers all undelivered entries of a conversation.
    pub fn deliver_all(&mut self, of: &str) {
        let of = conversation(of);
        let Some(delivered) = read::outbox_marker(&self.view, &of) else {
            return;
        };
        let end = read::conversation(&self.view, &of)
            .expect("the conversation exists")
            .last_seq;
        for seq in (delivered.0 + 1..=end.0).map(Seq) {
            let message =
                read::unrestricted::message(&self.view, &of, seq).expect("the message is stored");
            let delivery_info = read::delivery_info(&self.view, &of, &message);
            let recipients = recipients(&self.view, &of, seq);
            let leaving = recipients.iter().filter(|(_, leaves)| *leaves);
            self.apply(Deliver {
                conversation: of.clone(),
                seq,
                at: message.at,
                sender: message.sender,
                countable: message.countable,
                delivery_info,
                leaving: leaving.map(|(user, _)| user.clone()).collect(),
                users: recipients.into_iter().map(|(user, _)| user).collect(),
            });
        }
        let items = vec![(of, end)];
        self.apply(AdvanceOutbox { items });
    }

    /// Returns the seqs of the conversation `of` in the inbox of the user `to`.
    pub fn delivered(&self, of: &str, to: &str) -> Vec<u64> {
        let page = inbox_page(&self.view, &user(to), InboxSeq(0), usize::MAX);
        let entries = page.entries.into_iter();
        let seqs = entries.filter_map(|(_, entry)| match entry {
            InboxEntry::Message(record) if record.conversation == conversation(of) => {
                Some(record.seq.0)
            }
            _ => None,
        });
        seqs.collect()
    }

    /// Returns the summaries of a user's large groups.
    pub fn large_group_summaries(&self, of: &UserId) -> LargeGroupSummaries {
        let rows = large_rows(&self.view, of).expect("few groups").into_iter();
        let summary =
            |group: &ConversationId, read| large_group_summary(&self.view, group, of, read);
        rows.filter_map(|(group, row)| {
            summary(&group, row.read_seq).map(|summary| (group, summary))
        })
        .collect()
    }

    /// Returns a page of a user's conversation list.
    pub fn list(&self, of: &str, after: Option<&RowCursor>, limit: usize) -> RowsPage {
        let query = RowsQuery {
            filter: RowFilter::All,
            after,
            limit,
            bytes_max: usize::MAX,
            now: self.now,
            large_group_summaries: &self.large_group_summaries(&user(of)),
        };
        rows_page(&self.view, &user(of), &query)
    }
}

/// Returns the command that moves a user's read position.
pub fn read_through(
    to: &str,
    of: &str,
    seq: u64,
    verified_end: Option<u64>,
) -> UpdateConversationState {
    let read = ReadMarker {
        seq: Seq(seq),
        verified_end: verified_end.map(Seq),
    };
    UpdateConversationState {
        user: user(of),
        conversation: conversation(to),
        change: ConversationStateChange {
            read: Some(read),
            ..ConversationStateChange::default()
        },
    }
}

pub fn rejected(error: CommandError) -> Reply {
    Reply::Rejected(error)
}

/// The reply to a change of a message that got this revision.
pub fn changed(revision: u64) -> Reply {
    Reply::MessageChanged(MessageChanged {
        revision: Revision(revision),
        is_changed: true,
    })
}

/// The reply to a change without an effect on a message that has this revision.
pub fn unchanged(revision: u64) -> Reply {
    Reply::MessageChanged(MessageChanged {
        revision: Revision(revision),
        is_changed: false,
    })
}

/// A view whose state changes after some reads, as for a query that runs while commands are
/// applied.
pub struct ChangingView<'a> {
    pub before: &'a MemoryView,
    pub after: &'a MemoryView,
    /// The number of reads that still see the state `before`.
    pub reads_left: Cell<u32>,
}

impl ChangingView<'_> {
    fn now(&self) -> &MemoryView {
        match self.reads_left.get() {
            0 => self.after,
            left => {
                self.reads_left.set(left - 1);
                self.before
            }
        }
    }
}

impl ReadView for ChangingView<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.now().get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>) {
        self.now().scan(from, to, reverse, f);
    }
}
