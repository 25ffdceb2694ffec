//! The fan-out works as in a node. It reads the recipients of an entry from the state, delivers
//! the entries to two inbox shards in timeline order, and advances the outbox marker when an
//! operation says so. Its position is in memory: after a crash, it restarts from the marker.

use std::collections::BTreeSet;

use carillon_core::apply::Delivery;
use carillon_core::command::{AdvanceOutbox, Deliver, DeliverRun};
use carillon_core::timeline::delivery::DeliveryInfo;
use carillon_core::{
    ConversationId, Effects, InboxSeq, Reply, Seq, SideEffect, SlotRange, UserId, read,
};

use super::{Driver, mentions};

impl Driver {
    pub(super) fn position(&mut self, of: &ConversationId) -> Seq {
        let marker = read::outbox_marker(&self.view, of);
        let end = self.chat.end(of);
        let position = self.positions.entry(of.clone());
        *position.or_insert_with(|| marker.unwrap_or(end))
    }

    pub(super) fn fan_out(&mut self, of: &ConversationId, entries: u64, crash: bool) {
        let position = self.position(of);
        let end = self.chat.end(of);
        let last = Seq(end.0.min(position.0 + entries));
        // Every other call joins ordinary messages into a run for each shard.
        let has_runs = self.deliveries.len().is_multiple_of(2);
        let mut runs = [Vec::new(), Vec::new()];
        for seq in (position.0 + 1..=last.0).map(Seq) {
            let message =
                read::unrestricted::message(&self.view, of, seq).expect("the message is stored");
            let recipients = read::recipients(&self.view, of, seq);
            if !message.countable {
                runs.iter_mut().for_each(|run| self.deliver_run(run));
            }
            self.check_deletion(of, seq, &recipients);
            let leaving = recipients.iter().filter(|(_, leaves)| *leaves);
            let leaving: Vec<_> = leaving.map(|(user, _)| user.clone()).collect();
            let everyone = recipients.into_iter().map(|(user, _)| user);
            let (even, odd): (Vec<_>, Vec<_>) =
                everyone.partition(|user| user.slot().0.is_multiple_of(2));
            let delivery_info = DeliveryInfo::of(&message);
            if message.countable {
                assert_eq!(delivery_info.mentions, mentions(&message.content));
            }
            for (index, users) in [even, odd].into_iter().enumerate() {
                if users.is_empty() {
                    continue;
                }
                let command = Deliver {
                    conversation: of.clone(),
                    seq,
                    at: message.at,
                    sender: message.sender.clone(),
                    countable: message.countable,
                    delivery_info: delivery_info.clone(),
                    leaving: leaving
                        .iter()
                        .filter(|user| users.contains(user))
                        .cloned()
                        .collect(),
                    users,
                };
                let (run, joins) = (&mut runs[index], has_runs && command.is_ordinary());
                let follows =
                    |last: &Deliver| last.seq.next() == seq && last.users == command.users;
                if !joins || !run.last().is_some_and(follows) {
                    self.deliver_run(run);
                }
                if joins {
                    run.push(command);
                } else {
                    self.deliver(&command);
                    self.deliveries.push(command);
                }
                if crash && seq == last && index == 0 {
                    self.positions.clear();
                    return;
                }
            }
        }
        runs.iter_mut().for_each(|run| self.deliver_run(run));
        if crash {
            self.positions.clear();
        } else {
            self.positions.insert(of.clone(), last.max(position));
        }
    }

    /// In a large group, the system message of a deletion goes to the members who have the deleted
    /// message at the time of delivery. All members who count it as unread must be among them.
    fn check_deletion(&mut self, of: &ConversationId, seq: Seq, recipients: &[(UserId, bool)]) {
        let timeline = &self.chat.conversations[of];
        let entry = timeline.entry(seq);
        let gone = match (entry.deletes, entry.reads) {
            (Some(deleted), _) => deleted..=deleted,
            (None, Some(through)) => Seq(1)..=through,
            (None, None) => return,
        };
        if entry.to.is_none() {
            return;
        }
        // For a member who has left since and returned, the departure clears the count.
        let mut members = timeline.members();
        members.retain(|user| timeline.joined_seq(user) <= Some(seq));
        for user in members {
            let unread = self.chat.unread_messages(&user, of);
            let counts = unread.iter().any(|(seq, _)| gone.contains(seq));
            let is_told = recipients.iter().any(|(other, _)| *other == user);
            assert!(
                is_told || !counts,
                "{user} still counts the deleted messages {gone:?}"
            );
        }
        // Members who left after a partial delivery no longer get the entry.
        let mut expected_entry: BTreeSet<UserId> = entry.to.iter().flatten().cloned().collect();
        expected_entry.retain(|user| self.chat.delivered(user, of).contains(&seq));
        // Nor do they get it when they return, if their departure was delivered before.
        let is_behind = |user: &UserId| self.chat.delivered(user, of).last() < Some(&seq);
        let users = recipients.iter().map(|(user, _)| user.clone());
        expected_entry.extend(users.filter(is_behind));
        let timeline = self.chat.conversation_mut(of);
        timeline.entries[seq.0 as usize - 1].to = Some(expected_entry);
    }

    fn deliver_run(&mut self, run: &mut Vec<Deliver>) {
        let Some(first) = run.first() else { return };
        let effects = self.apply(DeliverRun {
            conversation: first.conversation.clone(),
            first: first.seq,
            messages: Vec::from_iter(run.iter().map(|one| (one.at, one.sender.clone()))),
            users: first.users.clone(),
        });
        let Some(SideEffect::RunDelivered { deliveries, .. }) = effects.side_effect else {
            panic!("unexpected effects of a run: {effects:?}");
        };
        assert_eq!(deliveries.len(), run.len());
        for (command, mut actual) in run.drain(..).zip(deliveries) {
            actual.sort_by_key(|one| command.users.iter().position(|user| *user == one.user));
            self.check_new_entries(&command, actual);
            self.deliveries.push(command);
        }
    }

    fn deliver(&mut self, command: &Deliver) {
        let effects = self.apply(command.clone());
        assert_eq!(effects.reply, Reply::Done);
        let actual = match effects.side_effect {
            Some(SideEffect::Delivered { deliveries, .. }) => deliveries,
            None => Vec::new(),
            other => panic!("unexpected side effect of a delivery: {other:?}"),
        };
        self.check_new_entries(command, actual);
    }

    fn check_new_entries(&mut self, command: &Deliver, actual: Vec<Delivery>) {
        let Deliver {
            conversation,
            seq,
            delivery_info,
            users,
            ..
        } = command;
        let mut expected = Vec::new();
        for user in users {
            let mentions = delivery_info.mentions.include(user);
            if self.chat.deliver(user, conversation, *seq, mentions) {
                let inbox_seq = InboxSeq(self.chat.inboxes[user].entries.len() as u64);
                let unread = self.chat.unread(user, conversation);
                expected.push((user.clone(), inbox_seq, unread));
            }
        }
        let actual: Vec<_> = actual
            .into_iter()
            .map(|delivery| {
                (
                    delivery.user,
                    delivery.inbox_seq,
                    (delivery.unread, delivery.mentions),
                )
            })
            .collect();
        assert_eq!(actual, expected);
    }

    pub(super) fn redeliver(&mut self, which: usize) {
        if self.deliveries.is_empty() {
            return;
        }
        let before = self.view.clone();
        let command = self.deliveries[which % self.deliveries.len()].clone();
        self.deliver(&command);
        assert_eq!(self.view, before, "a repeated delivery changes nothing");
    }

    pub(super) fn advance(&mut self, of: ConversationId, through: Seq) {
        let effects = self.apply(AdvanceOutbox {
            items: vec![(of, through)],
        });
        assert_eq!(
            effects,
            Effects {
                reply: Reply::Done,
                side_effect: None
            }
        );
    }

    /// Restarts the fan-out from the markers and lets it finish.
    pub fn drain(&mut self) {
        self.positions.clear();
        let mut after = None;
        loop {
            let markers = read::outbox_markers(&self.view, SlotRange::ALL, after.as_ref(), 1);
            let Some((of, delivered_through)) = markers.into_iter().next() else {
                break;
            };
            assert_eq!(self.position(&of), delivered_through);
            self.fan_out(&of, u64::from(u32::MAX), false);
            let through = self.position(&of);
            self.advance(of.clone(), through);
            after = Some(of);
        }
        let left = read::outbox_markers(&self.view, SlotRange::ALL, None, usize::MAX);
        assert_eq!(left, [], "all entries are delivered");
    }
}
