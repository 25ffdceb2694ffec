//! Conversation lists, in the core, in the model, and on a device that asks only for changes.

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::inbox::conversation_state::ConversationState;
use carillon_core::read::{self, LargeGroupSummaries, RowFilter, RowsQuery, UserRows, page_of};
use carillon_core::{ConversationId, InboxSeq, Seq, UserId};

use crate::model::conversation_state::as_preferences;
use crate::model::driver::Driver;
use crate::model::oracle::{ExpectedEntry, ListRow};

/// The conversation list on a device.
#[derive(Default)]
pub struct DeviceList {
    rows: BTreeMap<ConversationId, ListRow>,
    /// The end of the inbox when the device last asked.
    version: InboxSeq,
    /// The end of each conversation at that time.
    ends: BTreeMap<ConversationId, Seq>,
}

impl Driver {
    /// Returns the summaries of the user's large groups, as a node collects them from the shards.
    fn large_group_summaries(&self, of: &UserId, device: &DeviceList) -> LargeGroupSummaries {
        let rows = read::large_rows(&self.view, of).expect("few groups");
        let groups: Vec<_> = rows.iter().map(|(group, _)| group.clone()).collect();
        let expected: Vec<_> = self.chat.inbox(of).timeline_only.into_keys().collect();
        assert_eq!(groups, expected);
        let summaries = rows.into_iter().filter_map(|(group, row)| {
            let mut summary = read::large_group_summary(&self.view, &group, of, row.read_seq)?;
            summary.has_news = row.is_large() && Some(&summary.last_seq) > device.ends.get(&group);
            Some((group, summary))
        });
        summaries.collect()
    }

    /// Completes a row with its preview, as a node does.
    fn list_row(&self, of: &UserId, id: ConversationId, state: &ConversationState) -> ListRow {
        let (row, view) = (&state.row, self.tiered());
        let preview = crate::reader(&view, &id, of)
            .timeline()
            .ok()
            .and_then(|mut timeline| {
                let (seq, message) = timeline.preview(row.last_delivered)?;
                let is_deleted = message.changes().deleted.is_some();
                Some((seq, (!is_deleted).then_some(message.content)))
            });
        ListRow {
            conversation: id,
            active_at: row.last_at,
            last: row.last_delivered,
            preview,
            unread: row.unread,
            mentions: row.mentions,
            next_mention: state.next_mention,
            read: row.read_seq,
            preferences: as_preferences(state),
        }
    }

    /// Reads all pages of rows, and checks their totals against `list`. Each row comes with whether
    /// it is in the list.
    fn rows(
        &self,
        of: &UserId,
        filter: RowFilter,
        list: &[ListRow],
        device: &DeviceList,
    ) -> Vec<(ListRow, bool)> {
        let total: u64 = list.iter().map(|row| u64::from(row.unread)).sum();
        let badge = self.chat.badge(of, list, self.now);
        let large_group_summaries = self.large_group_summaries(of, device);
        let mut cached = self.rows.borrow_mut();
        let known = cached.remove(of).unwrap_or_default();
        let known = cached
            .entry(of.clone())
            .or_insert(known.refreshed(&self.view, of));
        assert_eq!(
            *known,
            UserRows::read(&self.view, of),
            "the refreshed rows of {of} differ from the stored rows"
        );
        let notified = read::UnreadRows::of(&self.view, of, known);
        let mut asked = LargeGroupSummaries::new();
        for query in notified.summary_queries(of) {
            let summary = large_group_summaries.get(&query.conversation);
            asked.extend(summary.map(|summary| (query.conversation, *summary)));
        }
        assert_eq!(
            notified.badge(&asked, self.now),
            badge,
            "the badge of notifications"
        );
        let (mut rows, mut after) = (Vec::new(), None);
        loop {
            let query = RowsQuery {
                filter,
                after: after.as_ref(),
                limit: 2,
                bytes_max: 8,
                now: self.now,
                large_group_summaries: &large_group_summaries,
            };
            let page = page_of(&self.view, of, known, &query);
            assert_eq!((page.unread_total, page.badge), (total, badge));
            assert_eq!(page.version.0 as usize, self.chat.inbox(of).entries.len());
            for (id, state) in page.rows {
                rows.push((self.list_row(of, id, &state), state.row.is_listed()));
            }
            after = page.next;
            if after.is_none() {
                return rows;
            }
        }
    }

    /// Checks that the user's conversation list equals the model's, with each filter.
    pub fn check_list(&mut self, of: &UserId) {
        let list = self.chat.list(of);
        let mut device = self.lists.remove(of).unwrap_or_default();
        let filters = [
            (RowFilter::All, None),
            (RowFilter::Inbox, Some(false)),
            (RowFilter::Archived, Some(true)),
        ];
        for (filter, archived) in filters {
            let expected = list.iter().map(|row| (row.clone(), true));
            let expected = expected
                .filter(|(row, _)| archived.is_none_or(|is| is == row.preferences.archived));
            let rows = self.rows(of, filter, &list, &device);
            assert_eq!(rows, expected.collect::<Vec<_>>(), "the list of {of}");
        }
        // The device asks after some steps only, so that changes add up.
        if self.log.len().is_multiple_of(3) {
            self.update_list(of, &list, &mut device);
        }
        self.lists.insert(of.clone(), device);
    }

    /// Lets the device ask for changes. It must get exactly the conversations with new inbox
    /// entries, and the large groups with new entries.
    fn update_list(&self, of: &UserId, list: &[ListRow], device: &mut DeviceList) {
        let inbox = self.chat.inbox(of);
        let news = inbox.entries[device.version.0 as usize..].iter();
        let mut expected: BTreeSet<_> = news.filter_map(ExpectedEntry::conversation).collect();
        expected.extend(inbox.timeline_only.keys().filter(|group| {
            let has_grown = Some(&self.chat.end(group)) > device.ends.get(group);
            inbox.is_large(group) && self.chat.reads(group, of) && has_grown
        }));
        let changed = self.rows(of, RowFilter::ChangedAfter(device.version), list, device);
        let mut ids: Vec<_> = changed.iter().map(|(row, _)| &row.conversation).collect();
        ids.sort();
        assert_eq!(ids, Vec::from_iter(expected), "the changed rows of {of}");
        for (row, is_listed) in changed {
            let listed = list
                .iter()
                .find(|listed| listed.conversation == row.conversation);
            assert_eq!(listed, is_listed.then_some(&row));
            if is_listed {
                device.rows.insert(row.conversation.clone(), row)
            } else {
                device.rows.remove(&row.conversation)
            };
        }
        device.version = InboxSeq(inbox.entries.len() as u64);
        let ends = self.chat.conversations.iter();
        device.ends = ends.map(|(id, one)| (id.clone(), one.end())).collect();
    }

    /// Checks a list once all entries are delivered. The device has the same rows as a new one, and
    /// their unread counts follow from the timelines alone.
    pub fn check_final_list(&mut self, of: &UserId) {
        let mut list = self.chat.list(of);
        let mut device = self.lists.remove(of).unwrap_or_default();
        self.update_list(of, &list, &mut device);
        // Until the user repeats a failed call, the row does not know of the hidden messages. An
        // agent who left the team keeps the row until the customer writes.
        let is_settled = |id: &ConversationId| {
            !self.failed_hides.contains(&(of.clone(), id.clone())) && !id.is_support()
        };
        list.retain(|row| is_settled(&row.conversation));
        list.sort_by_key(|row| row.conversation.clone());
        device.rows.retain(|id, _| is_settled(id));
        assert_eq!(Vec::from_iter(device.rows.into_values()), list, "{of}");
        for row in list {
            let timeline = &self.chat.conversations[&row.conversation];
            assert_eq!(
                row.unread,
                timeline.count_unread(of, row.read),
                "{of}: {row:?}"
            );
        }
    }

    /// Checks the last entry of each conversation that a device of the user has acknowledged.
    pub fn check_delivered_positions(&self, of: &UserId) {
        let inbox = self.chat.inbox(of);
        let (acknowledged, others) = inbox.entries.split_at(self.acknowledged(of).0 as usize);
        for id in self.chat.conversations.keys() {
            let seq = |entry: &ExpectedEntry| match entry {
                ExpectedEntry::Message { seq, .. } if entry.conversation() == Some(id) => {
                    Some(*seq)
                }
                _ => None,
            };
            let position = read::delivered_through(&self.view, of, id);
            assert!(others.iter().filter_map(seq).all(|seq| seq > position));
            if inbox.expired == 0 {
                let last = acknowledged.iter().rev().find_map(seq);
                assert_eq!(position, last.unwrap_or_default(), "{of} in {id}");
            }
        }
    }
}
