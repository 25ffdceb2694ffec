//! Offloading of old messages to the cold tier, and rehydration when a command changes them.

use bytes::Bytes;
use carillon_core::command::{
    ChangeGroup, ChangeMessage, ImportMessage, Offload, Rehydrate, RunTimer, SendMessage,
};
use carillon_core::groups::settings::{GroupChange, SettingsChange};
use carillon_core::jobs::timers::{Expiry, Timer};
use carillon_core::notifications::{NotificationKind, SourceQuery};
use carillon_core::read::{
    self, Direction, MessagesQuery, OffloadCriteria, OffloadTimer, RehydratedRanges, TieredView,
};
use carillon_core::tiers::{
    BlockSize, MESSAGE_RANGE_BYTES_MAX, MESSAGE_RANGE_ENTRIES, MESSAGE_RANGE_ENTRIES_MIN,
    MessageRange, OffloadedRange, SegmentId, SegmentLocation,
};
use carillon_core::view::ReadView;
use carillon_core::*;

use crate::due::due_timers;
use crate::rules::annotations::pin;
use crate::rules::chat::{Chat, changed, conversation, hello, rejected, user};
use crate::rules::revisions::changes;

/// Slightly longer than the window in which a retried send is recognised.
const WEEK_MS: i64 = 7 * 24 * 3_600_000 + 1;
const DIRECT: &str = "direct:al,bo";
const KEPT: u64 = 16;

fn location(segment: u128) -> SegmentLocation {
    SegmentLocation {
        segment: SegmentId(segment),
        at: 8,
        blocks: vec![BlockSize {
            bytes: 1,
            content_bytes: 2,
            checksum: 3,
        }],
    }
}

impl Chat {
    pub fn write(&mut self, to: &str, count: u64) {
        for message in 0..count {
            self.sent(to, "al", &format!("{count}.{message}"));
        }
        self.deliver_all(to);
    }

    pub fn next_offloadable(&self, of: &str, after: u64) -> Option<MessageRange> {
        let which = OffloadCriteria {
            before: TimestampMs(self.now.0 + 1),
            hot_entries_min: KEPT,
            range_entries_min: 1,
            webhooks_enabled: false,
        };
        read::next_offloadable(&self.view, &conversation(of), Seq(after), &which)
    }

    pub fn offload(&mut self, of: &str, message_range: &MessageRange, segment: u128) -> bool {
        self.apply(Offload {
            conversation: conversation(of),
            first: message_range.first,
            last: message_range.last,
            checksum: message_range.checksum(),
            location: location(segment),
        });
        self.is_cold(of, message_range.first.0)
    }

    pub fn is_cold(&self, of: &str, seq: u64) -> bool {
        read::offloaded_range_at(&self.view, &conversation(of), Seq(seq)).is_some()
    }

    fn offload_all(&mut self, of: &str) -> RehydratedRanges {
        let (mut after, mut rehydrated) = (0, RehydratedRanges::default());
        while let Some(message_range) = self.next_offloadable(of, after) {
            after = message_range.last.0;
            assert!(self.offload(of, &message_range, after.into()));
            let offloaded = OffloadedRange {
                conversation: conversation(of),
                first: message_range.first,
                last: message_range.last,
                location: location(after.into()),
            };
            rehydrated.add(offloaded, message_range.values);
        }
        rehydrated
    }

    pub fn come_back(&mut self, of: &str, last: Seq, message_range: &MessageRange) {
        let offloaded = read::offloaded_range_at(&self.view, &conversation(of), last);
        self.apply(Rehydrate {
            conversation: conversation(of),
            last,
            values: message_range.values.clone(),
            location: offloaded.map_or(location(0), |range| range.location),
        });
    }
}

fn page(view: &impl ReadView, of: &str, direction: Direction, from: u64, limit: usize) -> Vec<u64> {
    let query = MessagesQuery {
        from: Seq(from),
        to: Seq(0),
        direction,
        limit,
        bytes_max: usize::MAX,
        visible_from: Seq(1),
    };
    let page = read::unrestricted::messages_page(view, &conversation(of), &query);
    page.messages.iter().map(|(seq, _)| seq.0).collect()
}

#[test]
fn offloads_old_messages_except_newest_and_deduplicated() {
    let mut chat = Chat::new();
    chat.write(DIRECT, KEPT + 5);
    let message_range = chat
        .next_offloadable(DIRECT, 0)
        .expect("five messages are old enough");
    assert_eq!((message_range.first, message_range.last), (Seq(1), Seq(5)));
    // Recent messages stay, since their senders may still retry them.
    assert!(!chat.offload(DIRECT, &message_range, 1));
    chat.now.0 += WEEK_MS;
    assert!(chat.offload(DIRECT, &message_range, 1));
    assert_eq!(chat.next_offloadable(DIRECT, 0), None);
    assert!(!chat.is_cold(DIRECT, 6));
    // A repeated command changes nothing.
    let before = chat.view.clone();
    chat.offload(DIRECT, &message_range, 2);
    assert_eq!(chat.view, before);
    // A new message may reuse the client message id of an offloaded one.
    let (seq, duplicate) = chat.sent(DIRECT, "al", &format!("{}.0", KEPT + 5));
    assert_eq!((seq, duplicate), (KEPT + 6, false));
}

#[test]
fn changed_message_range_is_not_offloaded() {
    let mut chat = Chat::new();
    chat.write(DIRECT, KEPT + 5);
    chat.now.0 += WEEK_MS;
    let message_range = chat
        .next_offloadable(DIRECT, 0)
        .expect("five messages are old enough");
    let delete = ChangeMessage {
        conversation: conversation(DIRECT),
        actor: user("al"),
        seq: Seq(3),
        content: None,
        window_ms: u64::MAX,
    };
    chat.apply(delete);
    assert!(!chat.offload(DIRECT, &message_range, 1));
    chat.deliver_all(DIRECT);
    let message_range = chat
        .next_offloadable(DIRECT, 0)
        .expect("the changed range may be offloaded");
    assert!(chat.offload(DIRECT, &message_range, 1));
}

#[test]
fn pages_span_hot_and_cold_messages_in_both_directions() {
    let mut chat = Chat::new();
    let count = 2 * MESSAGE_RANGE_ENTRIES + KEPT;
    chat.write(DIRECT, count);
    // Messages that are sent at once get increasing times, some after the current time.
    chat.now.0 += 2 * WEEK_MS;
    let rehydrated = chat.offload_all(DIRECT);
    assert!(chat.is_cold(DIRECT, 1) && chat.is_cold(DIRECT, count - KEPT));
    for (direction, from) in [(Direction::Forward, 0), (Direction::Backward, 0)] {
        let view = TieredView::new(&chat.view, &rehydrated);
        let mut seqs = page(&view, DIRECT, direction, from, usize::MAX);
        if direction == Direction::Backward {
            seqs.reverse();
        }
        assert_eq!(seqs, (1..=count).collect::<Vec<_>>());
        let border = count - KEPT;
        let around = page(&view, DIRECT, direction, border, 3);
        match direction {
            Direction::Forward => assert_eq!(around, [border, border + 1, border + 2]),
            Direction::Backward => assert_eq!(around, [border, border - 1, border - 2]),
        }
        assert_eq!(view.missing(), []);
    }
    // One run finds all ranges of a page, and no others.
    let nothing = RehydratedRanges::default();
    let view = TieredView::new(&chat.view, &nothing);
    page(&view, DIRECT, Direction::Backward, 0, KEPT as usize - 1);
    assert_eq!(view.missing(), []);
    let view = TieredView::new(&chat.view, &nothing);
    page(&view, DIRECT, Direction::Backward, 0, KEPT as usize);
    let lasts: Vec<u64> = view.missing().iter().map(|range| range.last.0).collect();
    let border = count - KEPT;
    assert_eq!(lasts, [border]);
    let view = TieredView::new(&chat.view, &nothing);
    page(&view, DIRECT, Direction::Backward, 0, usize::MAX);
    assert_eq!(view.missing().len(), 2);
}

#[test]
fn offloaded_mention_of_a_large_group_still_notifies() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    let large = SettingsChange {
        large_group_threshold: Some(0),
        ..SettingsChange::default()
    };
    chat.change_settings("team", large);
    let mention = chat.sent("team", "al", "before").0 + 1;
    // `Content { text: "hi", mentioned_user_ids: ["bo"] }`
    let content = Bytes::from_static(b"\x0a\x02hi\x2a\x02bo");
    chat.apply(SendMessage {
        content,
        ..hello("team", "al", "mention")
    });
    chat.write("team", KEPT);
    chat.now.0 += 2 * WEEK_MS;
    let rehydrated = chat.offload_all("team");
    assert!(chat.is_cold("team", mention));
    for only_mentions in [false, true] {
        let query = SourceQuery {
            user: user("bo"),
            conversation: conversation("team"),
            unread: Some((Seq(mention), Seq(mention))),
            only_mentions,
            mentioned: Vec::new(),
            request: None,
            blocked: Vec::new(),
        };
        // The shard discards this answer, which would cause a `CLEAR`, and fetches the range.
        let nothing = RehydratedRanges::default();
        let view = TieredView::new(&chat.view, &nothing);
        assert_eq!(read::notification_source(&view, &query, chat.now), None);
        assert_eq!(view.missing().len(), 1);
        let view = TieredView::new(&chat.view, &rehydrated);
        let source =
            read::notification_source(&view, &query, chat.now).expect("the mention is unread");
        let found = (source.candidate.kind, source.candidate.seq);
        assert_eq!(found, (NotificationKind::Mention, Seq(mention)));
        assert_eq!(view.missing(), []);
    }
}

#[test]
fn changes_of_offloaded_messages_require_rehydration() {
    let mut chat = Chat::new();
    chat.write(DIRECT, KEPT + 5);
    chat.now.0 += WEEK_MS;
    let message_range = chat
        .next_offloadable(DIRECT, 0)
        .expect("five messages are old enough");
    assert!(chat.offload(DIRECT, &message_range, 1));
    let edit = ChangeMessage {
        conversation: conversation(DIRECT),
        actor: user("al"),
        seq: Seq(2),
        content: Some(Bytes::from_static(b"hallo")),
        window_ms: u64::MAX,
    };
    let before = chat.view.clone();
    let error = CommandError::Offloaded {
        conversation: conversation(DIRECT),
        last: Seq(5),
    };
    assert_eq!(chat.apply(edit.clone()).reply, Reply::Rejected(error));
    assert_eq!(chat.view, before);
    // A command with corrupt values changes nothing. Stored, they would crash all replicas.
    let mut damaged = message_range.clone();
    damaged.values[0].value = Bytes::from_static(b"\x07");
    chat.come_back(DIRECT, Seq(5), &damaged);
    assert_eq!(chat.view, before);
    chat.come_back(DIRECT, Seq(5), &message_range);
    assert!(!chat.is_cold(DIRECT, 2));
    assert_eq!(chat.apply(edit).reply, changed(1));
    let all = page(&chat.view, DIRECT, Direction::Forward, 0, usize::MAX);
    assert_eq!(all, (1..=KEPT + 6).collect::<Vec<_>>());
    // The rehydrated range may be offloaded again.
    chat.deliver_all(DIRECT);
    assert!(chat.next_offloadable(DIRECT, 0).is_some());
}

#[test]
fn annotation_of_offloaded_message_brings_no_range_back() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    chat.write("team", 2);
    chat.delete("team", "al", 3);
    chat.write("team", KEPT);
    chat.now.0 += WEEK_MS;
    let rehydrated = chat.offload_all("team");
    assert_eq!(chat.react("team", "bo", 2, "👍"), changed(2));
    assert_eq!(chat.apply(pin("team", "al", 2)).reply, changed(3));
    let not_found = rejected(CommandError::MessageNotFound);
    assert_eq!(chat.react("team", "bo", 1, "👍"), not_found);
    assert_eq!(
        chat.react("team", "bo", 3, "👍"),
        rejected(CommandError::MessageDeleted)
    );
    assert_eq!(chat.react("team", "bo", 4, "👍"), not_found);
    assert!((1..=4).all(|seq| chat.is_cold("team", seq)));
    let view = TieredView::new(&chat.view, &rehydrated);
    assert_eq!(changes(&view, "team", 0), Some(vec![3, 2]));
    assert_eq!(view.missing(), []);
}

#[test]
fn last_message_is_not_offloaded_when_system_messages_follow() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    chat.write("team", 2);
    for number in 0..2 * KEPT {
        chat.add("team", "al", vec![user(&format!("u{number}"))]);
    }
    chat.deliver_all("team");
    chat.now.0 += WEEK_MS;
    chat.offload_all("team");
    assert!(chat.is_cold("team", 2) && !chat.is_cold("team", 3));
}

#[test]
fn rehydrated_range_leaves_again_when_the_next_begins_with_an_expiring_message() {
    let mut chat = Chat::new();
    chat.write(DIRECT, 2);
    chat.apply(SendMessage {
        expiry: Some(Expiry {
            after_s: 3 * 7 * 24 * 3_600,
            starts_on_read: false,
        }),
        ..hello(DIRECT, "al", "short")
    });
    chat.write(DIRECT, KEPT - 1);
    let first = chat.next_offloadable(DIRECT, 0).expect("two may leave");
    chat.write(DIRECT, 3);
    chat.now.0 += WEEK_MS;
    assert!(chat.offload(DIRECT, &first, 1));
    chat.offload_all(DIRECT);
    chat.come_back(DIRECT, first.last, &first);
    assert!(!chat.is_cold(DIRECT, 2) && chat.is_cold(DIRECT, 3));
    chat.offload_all(DIRECT);
    assert!(chat.is_cold(DIRECT, 2));
}

#[test]
fn expiring_messages_are_not_offloaded() {
    let mut chat = Chat::new();
    chat.write(DIRECT, 2);
    chat.apply(SendMessage {
        expiry: Some(Expiry {
            after_s: 3 * 7 * 24 * 3_600,
            starts_on_read: false,
        }),
        ..hello(DIRECT, "al", "short")
    });
    chat.write(DIRECT, KEPT + 2);
    chat.now.0 += WEEK_MS;
    let rehydrated = chat.offload_all(DIRECT);
    let view = TieredView::new(&chat.view, &rehydrated);
    let all: Vec<u64> = (1..=KEPT + 5).collect();
    assert_eq!(page(&view, DIRECT, Direction::Forward, 0, usize::MAX), all);
    assert!(read::unrestricted::message(&chat.view, &conversation(DIRECT), Seq(2)).is_none());
    assert!(read::unrestricted::message(&chat.view, &conversation(DIRECT), Seq(3)).is_some());
    // A new message may reuse the client message id, as for all old messages.
    assert!(!chat.sent(DIRECT, "al", "short").1);
    chat.now.0 += 2 * WEEK_MS;
    let due = due_timers(&chat.view, chat.now, 10).timers;
    assert_eq!(due.len(), 1);
    for (at, timer) in due {
        assert_eq!(
            chat.apply(RunTimer { at, timer }).reply,
            Reply::Scheduled(None)
        );
    }
    // The expired message stays in the state: it is small and lies within the offloaded range.
    let next = chat
        .next_offloadable(DIRECT, 0)
        .expect("other messages are old enough");
    assert_eq!(next.first, Seq(6));
}

#[test]
fn offloaded_messages_are_rehydrated_before_trimming() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    chat.write("team", KEPT + 5);
    chat.now.0 += WEEK_MS;
    let message_range = chat
        .next_offloadable("team", 0)
        .expect("some messages are old enough");
    assert!(chat.offload("team", &message_range, 1));
    let change = SettingsChange {
        retention_days: Some(2),
        ..SettingsChange::default()
    };
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Settings(change),
    });
    chat.deliver_all("team");
    chat.now.0 += 2 * WEEK_MS;
    let mut came_back = 0;
    loop {
        let due = due_timers(&chat.view, chat.now, 10).timers;
        let Some((at, timer @ Timer::Trim(_))) = due.into_iter().next() else {
            break;
        };
        match chat.apply(RunTimer { at, timer }).reply {
            Reply::Scheduled(None) => {}
            Reply::Rejected(CommandError::Offloaded { last, .. }) => {
                came_back += 1;
                chat.come_back("team", last, &message_range);
            }
            other => panic!("unexpected reply to a timer: {other:?}"),
        }
    }
    assert_eq!(came_back, 1);
    let left = page(&chat.view, "team", Direction::Forward, 0, usize::MAX);
    let system_message = left.last().copied().unwrap_or_default();
    assert!(left[0] > KEPT, "{left:?}");
    assert_eq!(left, (left[0]..=system_message).collect::<Vec<_>>());
    let offloaded = keys::ConversationKeys::new(&conversation("team")).offloaded();
    assert_eq!(offloaded.all().count(&chat.view), 0);
}

#[test]
fn imported_messages_are_offloaded_from_new_groups() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    for seq in 2..=KEPT + 4 {
        chat.apply(ImportMessage {
            conversation: conversation("team"),
            seq: Seq(seq),
            sender: user("bo"),
            client_message_id: ClientMessageId::copied(&format!("old{seq}")).expect("a valid id"),
            sent_at: TimestampMs(seq as i64),
            content: Bytes::from_static(b"hello"),
            edits: None,
            expiry: None,
            is_continuation: false,
            is_withheld: false,
        });
    }
    chat.deliver_all("team");
    let which = OffloadCriteria {
        before: TimestampMs(chat.now.0 - WEEK_MS),
        hot_entries_min: KEPT,
        range_entries_min: 1,
        webhooks_enabled: false,
    };
    let message_range = read::next_offloadable(&chat.view, &conversation("team"), Seq(0), &which);
    let message_range = message_range.expect("the imported messages are old enough");
    assert_eq!((message_range.first, message_range.last), (Seq(2), Seq(4)));
    assert!(chat.offload("team", &message_range, 1));
    let left = read::next_offloadable(&chat.view, &conversation("team"), Seq(0), &which);
    assert_eq!(left, None);
}

const DAY_MS: i64 = 24 * 3_600_000;

impl Chat {
    fn criteria(&self, age_days: i64) -> OffloadCriteria {
        OffloadCriteria {
            before: TimestampMs(self.now.0 - age_days * DAY_MS),
            hot_entries_min: KEPT,
            range_entries_min: MESSAGE_RANGE_ENTRIES_MIN,
            webhooks_enabled: false,
        }
    }

    fn due_offloads(&self, age_days: i64) -> Vec<OffloadTimer> {
        let before = self.criteria(age_days).before;
        read::due_offload_timers(&self.view, SlotRange::ALL, |_| Some(before), usize::MAX)
    }

    /// Does what the offloader does, and returns the new ranges. The next pass must be idle.
    fn offload_pass(&mut self, age_days: i64) -> Vec<MessageRange> {
        let (which, mut ranges) = (self.criteria(age_days), Vec::new());
        for timer in self.due_offloads(age_days) {
            let of = &timer.conversation;
            while let Some(range) = read::next_offloadable(&self.view, of, Seq(0), &which) {
                assert!(self.offload(of.as_str(), &range, 1));
                ranges.push(range);
            }
            let next = read::next_offload_timer(&self.view, timer, &which);
            self.apply(next.expect("nothing is left"));
        }
        assert_eq!(self.due_offloads(age_days), []);
        ranges
    }

    fn counted_as_cold(&self) -> Vec<u64> {
        let uses = read::segment_uses(&self.view, SlotRange::ALL);
        uses.values().map(|sums| sums.messages).collect()
    }
}

#[test]
fn fifty_old_messages_need_two_ranges_at_any_pace() {
    const MESSAGES: u64 = 300;
    for days in [1, 7, 31] {
        let mut chat = Chat::new();
        for number in 0..MESSAGES {
            chat.sent(DIRECT, "al", &format!("m{number}"));
            chat.deliver_all(DIRECT);
            chat.now.0 += days as i64 * DAY_MS;
            chat.offload_pass(30);
        }
        let last = read::timeline_end(&chat.view, &conversation(DIRECT)).0;
        let hot = last - chat.counted_as_cold()[0];
        assert!(
            hot <= KEPT.max(30 / days) + MESSAGE_RANGE_ENTRIES_MIN,
            "{hot}"
        );
        for from in 1..last {
            let nothing = RehydratedRanges::default();
            let view = TieredView::new(&chat.view, &nothing);
            page(&view, DIRECT, Direction::Forward, from, 50);
            assert!(view.missing().len() <= 2, "every {days} days, from {from}");
        }
    }
}

#[test]
fn offload_timer_follows_a_changed_age_and_a_rehydration() {
    let mut chat = Chat::new();
    chat.write(DIRECT, KEPT + 100);
    chat.now.0 += 400 * DAY_MS;
    assert_eq!(chat.due_offloads(500), []);
    let timer = chat.due_offloads(90).remove(0);
    let range = chat.next_offloadable(DIRECT, 0).expect("they are old");
    let next =
        |chat: &Chat| read::next_offload_timer(&chat.view, timer.clone(), &chat.criteria(90));
    assert_eq!(next(&chat), None);
    assert!(chat.offload(DIRECT, &range, 1));
    // The first rehydration overtakes the command that ends the timer.
    let late = next(&chat).expect("nothing is left");
    for _ in 0..2 {
        assert_eq!(chat.counted_as_cold(), [100]);
        chat.come_back(DIRECT, range.last, &range);
        assert!(chat.counted_as_cold().is_empty());
        chat.apply(late.clone());
        assert_eq!(chat.offload_pass(90).len(), 1);
        assert_eq!(chat.due_offloads(0), []);
    }
    // A command with only a part of the range would lose the other messages.
    let mut part = range.clone();
    part.values.remove(0);
    chat.come_back(DIRECT, range.last, &part);
    assert!(chat.is_cold(DIRECT, 1));
}

#[test]
fn former_contents_count_in_the_size_of_a_range() {
    const CONTENT_BYTES: usize = 60_000;
    let mut chat = Chat::new();
    chat.write(DIRECT, 40);
    for seq in (1..=40).map(Seq) {
        for bytes in [CONTENT_BYTES, 1] {
            chat.apply(ChangeMessage {
                conversation: conversation(DIRECT),
                actor: user("al"),
                seq,
                content: Some(vec![b'x'; bytes].into()),
                window_ms: u64::MAX,
            });
        }
    }
    chat.deliver_all(DIRECT);
    chat.now.0 += 100 * DAY_MS;
    let largest = chat.offload_pass(90).iter().map(MessageRange::bytes).max();
    let allowed = MESSAGE_RANGE_BYTES_MAX..MESSAGE_RANGE_BYTES_MAX + 2 * CONTENT_BYTES;
    assert!(largest.is_some_and(|bytes| allowed.contains(&bytes)));
}

#[test]
fn page_of_many_ranges_ends_early_and_marks_only_lost_messages() {
    const LOST: Seq = Seq(40);
    let (mut chat, id) = (Chat::new(), conversation(DIRECT));
    let mut fetched = RehydratedRanges::default();
    for number in 0..KEPT + 100 {
        chat.sent(DIRECT, "al", &format!("m{number}"));
        chat.deliver_all(DIRECT);
        chat.now.0 += DAY_MS;
        if let Some(mut range) = chat.next_offloadable(DIRECT, 0) {
            assert!(chat.offload(DIRECT, &range, 1));
            range.values.retain(|value| value.seq != LOST);
            let offloaded = read::offloaded_range_at(&chat.view, &id, range.last);
            fetched.add(offloaded.expect("it is offloaded"), range.values);
        }
    }
    for first in [
        read::PageStart::After(Seq(0)),
        read::PageStart::Before(Seq(u64::MAX)),
    ] {
        let (mut next, mut seqs) = (Some(first), Vec::new());
        while let Some(start) = next {
            let view = TieredView::new(&chat.view, &fetched);
            let bo = user("bo");
            let timeline = crate::reader(&view, &id, &bo).timeline();
            let page = timeline.expect("Bo is a member").page(&read::PageQuery {
                start,
                limit: read::PageLimit {
                    messages: 100,
                    bytes: usize::MAX,
                },
                min_seq: Seq(0),
                without_deleted: true,
            });
            assert!((1..50).contains(&page.messages.len()));
            for (seq, message) in page.messages {
                assert_eq!(message.is_unavailable(), seq == LOST);
                seqs.push(seq.0);
            }
            next = page.next;
        }
        seqs.sort_unstable();
        assert_eq!(seqs, Vec::from_iter(1..=KEPT + 100));
    }
}

#[test]
fn late_rehydration_does_not_undo_a_deletion() {
    let mut chat = Chat::new();
    chat.write(DIRECT, MESSAGE_RANGE_ENTRIES + KEPT);
    chat.now.0 += 2 * WEEK_MS;
    let old = chat.next_offloadable(DIRECT, 0).expect("they are old");
    assert!(chat.offload(DIRECT, &old, 1));
    chat.come_back(DIRECT, old.last, &old);
    chat.apply(ChangeMessage {
        conversation: conversation(DIRECT),
        actor: user("al"),
        seq: Seq(3),
        content: None,
        window_ms: u64::MAX,
    });
    chat.deliver_all(DIRECT);
    let new = chat.next_offloadable(DIRECT, 0).expect("they are old");
    assert_eq!(new.last, old.last);
    assert!(chat.offload(DIRECT, &new, 2));
    chat.apply(Rehydrate {
        conversation: conversation(DIRECT),
        last: old.last,
        values: old.values,
        location: location(1),
    });
    assert!(chat.is_cold(DIRECT, 3));
}

#[test]
fn creation_of_a_group_does_not_keep_older_imported_messages() {
    let (mut chat, team) = (Chat::new(), conversation("team"));
    chat.now.0 += 100 * DAY_MS;
    chat.create("team", "al", &["bo"]);
    for (seq, age_days) in [(2, 25), (3, 1)] {
        chat.apply(ImportMessage {
            conversation: team.clone(),
            seq: Seq(seq),
            sender: user("bo"),
            client_message_id: ClientMessageId::copied(&format!("old{seq}")).expect("a valid id"),
            sent_at: TimestampMs(chat.now.0 - age_days * DAY_MS),
            content: Bytes::from_static(b"hello"),
            edits: None,
            expiry: None,
            is_continuation: false,
            is_withheld: false,
        });
    }
    let change = SettingsChange {
        retention_days: Some(30),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
    chat.deliver_all("team");
    for trimmed in [0, 2] {
        chat.now.0 += 3 * DAY_MS;
        for (at, timer) in due_timers(&chat.view, chat.now, 10).timers {
            chat.apply(RunTimer { at, timer });
        }
        assert_eq!(read::trimmed_through(&chat.view, &team), Seq(trimmed));
    }
}

#[test]
fn former_content_leaves_and_comes_back_with_its_message() {
    let (mut chat, id) = (Chat::new(), conversation(DIRECT));
    chat.write(DIRECT, KEPT + 5);
    chat.apply(ChangeMessage {
        conversation: id.clone(),
        actor: user("al"),
        seq: Seq(2),
        content: Some(Bytes::from_static(b"hallo")),
        window_ms: u64::MAX,
    });
    chat.deliver_all(DIRECT);
    chat.now.0 += 2 * WEEK_MS;
    let keys = keys::ConversationKeys::new(&id);
    let former = |chat: &Chat| keys.edit_records().get(&chat.view, (Seq(2), 0));
    let range = chat.next_offloadable(DIRECT, 0).expect("they are old");
    assert!(chat.offload(DIRECT, &range, 1));
    assert_eq!(former(&chat), None);
    chat.come_back(DIRECT, range.last, &range);
    assert_eq!(former(&chat).expect("it is back").content, "hello");
}
