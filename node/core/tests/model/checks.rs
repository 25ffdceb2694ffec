//! Checks after each step, and at the end of a run.

use carillon_core::command::encode_batch;
use carillon_core::groups::settings::Role;
use carillon_core::keys::UserKeys;
use carillon_core::memory::MemoryView;
use carillon_core::read::unrestricted::messages_page;
use carillon_core::read::{self, Direction, MessagesQuery, inbox_page};
use carillon_core::records::{InboxEntry, Record, ShardClock};
use carillon_core::{ApplyContext, BatchReader, InboxSeq, Seq, SlotRange, apply};

use crate::model::driver::{Driver, SHARD, user};
use crate::model::oracle::ExpectedEntry;

impl Driver {
    /// Checks the state after a step.
    pub fn check_step(&mut self) {
        self.check_users();
        self.check_readers();
    }

    /// Checks that inboxes, conversation lists and contact lists equal the model's.
    fn check_users(&mut self) {
        for of in (0..crate::model::USERS).map(user) {
            let inbox = self.chat.inbox(&of);
            let page = inbox_page(&self.view, &of, InboxSeq(0), usize::MAX);
            assert_eq!(page.head.0 as usize, inbox.entries.len());
            assert_eq!(page.expired_through.0 as usize, inbox.expired);
            assert_eq!(inbox.expired + page.entries.len(), inbox.entries.len());
            for (index, (inbox_seq, entry)) in (inbox.expired..).zip(page.entries) {
                assert_eq!(inbox_seq.0 as usize, index + 1, "seqs have no gaps");
                match (entry, &inbox.entries[index]) {
                    (InboxEntry::ConversationState(conversation), expected_entry) => {
                        assert_eq!(
                            ExpectedEntry::ConversationRow(conversation),
                            *expected_entry
                        );
                    }
                    (InboxEntry::Hidden(conversation, seq), expected_entry) => {
                        assert_eq!(ExpectedEntry::Hidden(conversation, seq), *expected_entry);
                    }
                    (InboxEntry::Contact(other), expected_entry) => {
                        assert_eq!(ExpectedEntry::Contact(other), *expected_entry);
                    }
                    (InboxEntry::Message(record), expected_entry) => {
                        let ExpectedEntry::Message {
                            conversation, seq, ..
                        } = expected_entry
                        else {
                            panic!("{record:?} differs from {expected_entry:?}");
                        };
                        assert_eq!((&record.conversation, &record.seq), (conversation, seq));
                        let entry = self.chat.conversations[conversation].entry(*seq);
                        assert_eq!(record.countable, entry.client_message_id.is_some());
                        assert_eq!(record.sender_is_self, entry.sender == of);
                    }
                }
            }
            let keys = UserKeys::new(&of);
            let mut groups = keys.rows().all().records(&self.view, usize::MAX);
            groups.retain(|(id, row)| id.is_group() && row.is_member());
            let counted = keys.group_count().get(&self.view).unwrap_or_default();
            assert_eq!(counted.count as usize, groups.len(), "the groups of {of}");
            // So the count bounds what a list or a feed reads.
            let large = keys.large().all().ids(&self.view, usize::MAX);
            for id in large
                .into_iter()
                .chain(read::channels(&self.view, &of).expect("few groups"))
            {
                let is_counted = groups.iter().any(|(group, _)| *group == id);
                assert!(is_counted || id.is_broadcast(), "{id} of {of}");
            }
            self.check_list(&of);
            self.check_delivered_positions(&of);
            self.check_contacts(&of);
        }
    }

    /// Delivers all entries, and checks the final state.
    pub fn check_end(&mut self, boundaries: &[usize]) {
        self.drain();
        self.check_step();
        for of in (0..crate::model::USERS).map(user) {
            self.check_final_list(&of);
        }
        self.check_final_readers();
        self.check_conversations();
        self.check_deliveries();
        self.check_replay(boundaries);
        crate::footprints::compare_with_scan(&self.view);
    }

    /// Checks that timelines, rules and members equal the model's.
    pub fn check_conversations(&self) {
        for (id, timeline) in &self.chat.conversations {
            let mut query = MessagesQuery {
                from: Seq(0),
                to: Seq(0),
                direction: Direction::Forward,
                limit: usize::MAX,
                bytes_max: usize::MAX,
                visible_from: Seq(1),
            };
            let view = self.tiered();
            let forward = messages_page(&view, id, &query).messages;
            query.direction = Direction::Backward;
            let mut backward = messages_page(&view, id, &query).messages;
            backward.reverse();
            assert_eq!(forward, backward);
            let gone = timeline.trimmed.0 as usize;
            assert_eq!(gone + forward.len(), timeline.entries.len());
            for (index, (seq, message)) in forward.iter().enumerate() {
                assert_eq!(seq.0 as usize, gone + index + 1, "seqs have no gaps");
                let entry = timeline.entry(*seq);
                assert_eq!(message.sender, entry.sender);
                assert_eq!(message.is_unlisted, entry.is_unlisted);
                assert_eq!(message.client_message_id, entry.client_message_id);
                assert_eq!(message.content, entry.content.clone().unwrap_or_default());
                if entry.content.is_some() {
                    assert_eq!(message.expires, entry.expires);
                }
                assert_eq!(message.changes().deleted.is_some(), entry.content.is_none());
                let former = read::unrestricted::edit_records(&view, id, *seq).into_iter();
                let former: Vec<_> = former.map(|former| former.content).collect();
                assert_eq!(former, entry.former);
                assert_eq!(
                    (message.at, message.message_id.0),
                    (entry.at, entry.message_id)
                );
            }
            assert_eq!(view.missing(), []);
            self.check_annotations(id, timeline);
            let summary = read::conversation(&self.view, id).expect("the conversation exists");
            assert_eq!(summary.last_seq, timeline.end());
            assert_eq!(summary.member_count as usize, timeline.members().len());
            let rules = (
                summary.rules.send_permission,
                summary.rules.add_members_permission,
            );
            assert_eq!(
                rules,
                (timeline.send_permission, timeline.add_members_permission)
            );
            let page = read::members_page(&self.view, id, None, usize::MAX);
            let members: Vec<_> = page.items.iter().map(|(user, _)| user.clone()).collect();
            assert_eq!(members, timeline.members());
            for (user, member) in page.items {
                assert_eq!(Some(member.joined_seq), timeline.joined_seq(&user));
                let is_owner = timeline.owner.as_ref() == Some(&user);
                assert_eq!(member.role == Role::Owner, is_owner);
                let is_admin = timeline.admins.contains(&user);
                assert_eq!(member.role == Role::Admin, is_admin);
                let is_muted = timeline.is_muted(&user, self.now);
                assert_eq!(member.muted_at(self.now).is_some(), is_muted);
            }
            for user in (0..crate::model::USERS).map(user) {
                let unread = self.chat.unread_messages(&user, id);
                assert!(unread.iter().all(|(seq, _)| *seq > timeline.trimmed));
                let membership = crate::reader(&self.view, id, &user).access();
                let is_member = membership.is_ok();
                assert_eq!(is_member, self.chat.reads(id, &user));
            }
        }
    }

    /// Checks that each inbox has the entries of all membership periods of its user, once and in
    /// order, and no others.
    pub fn check_deliveries(&self) {
        for (id, timeline) in &self.chat.conversations {
            for user in (0..crate::model::USERS).map(user) {
                let delivered = self.chat.delivered(&user, id);
                assert_eq!(delivered, timeline.entries_for(&user), "{user} in {id}");
            }
        }
    }

    /// Checks that a replica with the same commands in other batches has the same bytes.
    pub fn check_replay(&self, boundaries: &[usize]) {
        let mut view = MemoryView::new();
        let mut clock = ShardClock::default();
        let mut sizes = boundaries.iter().cycle();
        let mut rest = &self.log[..];
        while let Some((at, _, _)) = rest.first() {
            let same_time = rest.iter().take_while(|(other, _, _)| other == at).count();
            let size = same_time.min(*sizes.next().expect("the list of batch sizes is not empty"));
            let (now, later) = rest.split_at(size);
            rest = later;
            let commands: Vec<_> = now.iter().map(|(_, command, _)| command.clone()).collect();
            let batch = BatchReader::new(encode_batch(crate::newest_batch(), *at, &commands))
                .expect("a valid batch");
            assert_eq!((batch.at(), batch.remaining()), (*at, size));
            let mut cx = ApplyContext::new(SHARD, SlotRange::ALL, batch.at(), &mut clock)
                .with_batch_context(batch.batch_context());
            for (command, (_, _, effects)) in batch.zip(now) {
                let command = command.expect("a valid command");
                assert_eq!(apply(&mut view, &mut cx, command), *effects);
            }
            clock = ShardClock::decode(&clock.encoded()).expect("a valid clock");
        }
        assert_eq!(view, self.view);
        assert_eq!(clock, self.clock);
    }
}
