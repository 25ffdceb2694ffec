//! The most keys and objects of each kind that the live data justifies.

use std::collections::BTreeSet;

use anyhow::Result;
use carillon_core::keys::{self, ConversationKeys, SlotKeys, UserKeys};

use super::ledger::{FOREVER, HOT_DAYS, HOT_ENTRIES_MIN, Item, Ledger};
use super::stored::{State, needed_files};
use super::users::POSTS;
use super::work::sum;
use super::{BACKUPS_KEPT, MONTH_DAYS, Year};
use crate::backup::files_in;

/// A round deletes the old markers of a store that has more than 64.
const MARKERS_MAX: u64 = 65;

/// The fewest messages of a range of the cold tier.
const RANGE_MESSAGES: u64 = 64;
/// The entries of a bitmap.
const BLOCK_ENTRIES: u64 = 1_024;
/// The system messages that may follow a group's last message, which the ledger has not seen.
const TRAILING_ENTRIES: u64 = 2;
/// A week, and as much again until a timer deletes the records.
const DEDUP_DAYS: u64 = 14;
/// The segments of all shards that wait for a merge: new ones, and results of earlier merges.
const SMALL_SEGMENTS: u64 = 2 * (16 + 8);
/// The size of an offloaded message, with its share of the index.
const COLD_MESSAGE_BYTES: u64 = 200;
/// The files of a node with a few megabytes: its log, its tables and its search index.
const NODE_FILES: u64 = 300;

macro_rules! bounds {
    ($($($kind:ident)|+ => $max:expr,)*) => {
        vec![$($((keys::$kind, stringify!($kind), $max)),+),*]
    };
}

/// The number, the name and the bound of each kind of key.
fn key_bounds(live: &Ledger) -> Vec<(u8, &'static str, u64)> {
    let is_group = |id: &str| u64::from(!id.starts_with("direct:"));
    let groups = live.sum(|id, _| is_group(id));
    let directs = live.sum(|id, _| 1 - is_group(id));
    let group_members = live.sum(|id, of| is_group(id) * of.members);
    let outsiders = live.sum(|_, of| of.outsiders);
    let blocks = live.sum(|id, of| {
        let (end, retained) = (of.days.len() as u64, live.retained(of));
        is_group(id) * (end / BLOCK_ENTRIES - (end - retained) / BLOCK_ENTRIES + 1)
    });
    let hot = live.sum(|id, of| {
        let young = live.recent(of, HOT_DAYS) + HOT_ENTRIES_MIN + 2 * RANGE_MESSAGES;
        young.min(live.retained(of)) + is_group(id) * TRAILING_ENTRIES
    });
    let ranges = live.sum(|_, of| {
        let old = live.retained(of).saturating_sub(HOT_ENTRIES_MIN);
        old.div_ceil(RANGE_MESSAGES)
    });
    let deliveries = live.sum(|_, of| live.recent(of, HOT_DAYS) * of.members);
    let active = live.sum(|_, of| live.recent(of, 2 * HOT_DAYS).min(1));
    let (users, guests) = (live.users.len() as u64, live.count(Item::Guest));
    let inbox_pages = 2 * users + deliveries / 32;
    // An erasure changes the two messages and the contact request of a guest.
    let erased = 3 * live.count(Item::ErasedGuest);
    let (changed, files) = (live.count(Item::ChangedMessage), live.count(Item::File));
    let (reports, audited) = (live.count(Item::Report), 5 * MONTH_DAYS);
    let is_thread = |id: &str| u64::from(id.starts_with("thread:"));
    let threads = live.sum(|id, _| is_thread(id));
    let thread_members = live.sum(|id, of| is_thread(id) * of.members);
    let thread_rows = live.count(Item::ThreadRow);
    let all = live.timelines.iter();
    let rows = all.map(|(id, of)| (1 - is_thread(id)) * (of.members + of.outsiders));
    let (ids, rows) = (live.timelines.len() as u64, rows.sum::<u64>() + thread_rows);
    // Only the calls of the last day have any.
    let steps = 10 * users;
    // One for each writer of a block, and for each text and each consent record with its users.
    let written_blocks =
        live.sum(|_, of| (of.members + of.outsiders) * (2 + live.retained(of) / 256));
    let footprints = written_blocks + groups + 2 * (directs + group_members + outsiders + reports);
    bounds! {
        // The id of a deleted group stays taken, and a former member's row rejects late deliveries.
        CONVERSATION_INFO | CONVERSATION_HEAD | OWNER | ACTIVE => ids,
        CONVERSATION_ROW => rows,
        RELATION | CONTACTED => directs + group_members,
        // The record of a member who has left stays until the next change of members.
        MEMBER => 2 * directs + group_members + 2,
        READER => group_members + outsiders + guests,
        DEPARTURE => outsiders,
        INVITE_CODE | AUTHOR | GROUP_TERM | OUTBOX | MEMBERS_MARKER => groups,
        JOIN_REQUEST => live.count(Item::RejectedJoin),
        MESSAGE => hot + erased,
        OFFLOADED | SEGMENT_USE => ranges,
        OFFLOAD_TIMER => groups + directs,
        DEDUP => live.sum(|_, of| live.recent(of, DEDUP_DAYS)),
        FEED_MESSAGE => live.retained(&live.timelines[POSTS]),
        EDIT_RECORD | PIN | AWAITING_READER => changed,
        REACTION => 2 * changed,
        ANNOTATIONS | REVISION => changed + erased + threads,
        THREAD => threads,
        JOINED_THREAD => thread_members,
        ENTRY_CLASS => 3 * blocks + guests + erased,
        HIDDEN | TIMELINE_ONLY => blocks,
        TIMELINE_ONLY_SENT | TIMELINE_ONLY_MENTIONS | MENTIONED | DISCOUNTED => 2 * blocks,
        EXPIRED_UNREAD => 2 * directs + 3 * blocks,
        INBOX => inbox_pages,
        INBOX_HEAD | BUDGET | GROUP_COUNT | INDEXED_GROUP_COUNT => users,
        LARGE | INDEXED_GROUP => group_members,
        USER | USER_SETTINGS | DRAFT => guests,
        LEDGER_POSITION => users,
        USER_TERM => 6 * guests + 2 * group_members,
        CONTACT => 2 * guests,
        // Bob has these, too.
        FOLLOW | FOLLOW_COUNTS | DEVICE | PUSH_DEVICES | PUSH_TARGET | TOKEN_OWNERS => guests + 1,
        NEWEST_POST | CURSOR => 1,
        NOTIFICATION => 2 * groups,
        SCHEDULED => live.count(Item::ScheduledMessage),
        FILE | FILE_AUDIENCE | FILE_REFERENCE | FILE_USE | UPLOAD => files,
        REPORT | REPORTED_MESSAGE | REPORTER | STATEMENT | REPORT_SUBJECT => reports,
        AUDIT => audited,
        JOB => 2 * active + inbox_pages + ranges + 2 * files + reports + audited + thread_rows + threads + steps,
        // One for each shard at most.
        ROLE | FILTERS | LAST_ERASURE | FILE_REWRITE => 2,
        ERASURE | HIDDEN_ERASURE => live.count(Item::ErasedGuest),
        FOOTPRINT => footprints,
        LAST_COMMANDS | EXPIRED_STEPS => u64::from(carillon_core::SLOTS),
        STEP => steps,
        // These users create none.
        CHANNEL | POPULAR | INVITATION | BLOCKER | BLOCKED | SUPPORT | QUEUED => 0,
        GUEST | RECENT_MENTIONS | REPORTED_ORIGINAL => 0,
        WEBHOOK | WEBHOOK_INBOX | WEBHOOK_REPORT | DEAD_LETTER => 0,
        SOURCE_ROLE | SOURCE_SHARD | STAGED => 0,
        TENANT | TENANT_WALK => 0,
    }
}

impl Year {
    pub(super) fn check_keys(&mut self, state: &State) {
        let counts = state.counts();
        let shared = ConversationKeys::KINDS.iter().chain(SlotKeys::KINDS);
        let mut unbounded: BTreeSet<u8> = shared.map(|kind| kind.number).collect();
        unbounded.extend(UserKeys::KINDS.iter().map(|kind| kind.number));
        unbounded.extend(counts.keys());
        let mut line = format!("day {}, keys/bound:", self.today());
        for (kind, name, max) in key_bounds(&self.users.ledger) {
            unbounded.remove(&kind);
            if let Some(count) = counts.get(&kind) {
                line += &format!(" {name} {count}/{max}");
                self.at_most(&format!("keys of {name}"), *count, max);
            }
        }
        println!("{line}");
        for kind in unbounded {
            let error = anyhow::anyhow!("they have no bound; add one to {}", file!());
            self.note(&format!("keys of kind {kind}"), Err(error));
        }
    }

    pub(super) async fn check_objects(&mut self, state: &State) -> Result<()> {
        let live = &self.users.ledger;
        let (entries, files) = (live.sum(|_, of| live.retained(of)), live.count(Item::File));
        let searchable = live.sum(|_, of| match of.retention_days {
            _ if of.deleted_on.is_some_and(|day| day <= live.today) => 0,
            FOREVER => of.texts.len() as u64,
            _ => live.retained(of),
        });
        let segments = self.bucket.objects("cold/");
        let cold_bytes: usize = segments.values().map(|bytes| bytes.len()).sum();
        // Segments that were merged wait for `cold.orphan_ttl`.
        self.at_most(
            "segments in use",
            state.segments.len() as u64,
            SMALL_SEGMENTS,
        );
        self.at_most(
            "objects of the cold tier",
            segments.len() as u64,
            2 * SMALL_SEGMENTS,
        );
        self.at_most(
            "bytes of the cold tier",
            cold_bytes as u64,
            2 * entries * COLD_MESSAGE_BYTES,
        );
        // A backup also has a manifest, a verification and two parts. An empty object keeps the name
        // of a deleted backup taken.
        let needed = needed_files(&self.bucket, &self.backups)? + 4 * BACKUPS_KEPT as u64;
        let objects = self.bucket.objects("backups/").into_values();
        let objects = objects.filter(|bytes| !bytes.is_empty()).count();
        self.at_most("objects of backups", objects as u64, needed);
        let media = self.directory.path().join("media");
        let mut uploads = files_in(&media)?;
        // Only the hourly sweep deletes claims, and its clock does not jump.
        uploads.retain(|file| !file.starts_with(media.join("claims")));
        let markers = files_in(&media.join("_markers"))?.len();
        self.at_most("markers", markers as u64, MARKERS_MAX);
        uploads.retain(|file| !file.starts_with(media.join("_markers")));
        self.at_most("objects of uploads", uploads.len() as u64, files);
        let mut indexed = 0;
        for id in self.cluster.node_ids() {
            indexed += sum(
                &self.cluster.metrics(id).await?,
                "carillon_search_index_messages",
            );
            let mut all = files_in(self.cluster.node(id).data_dir())?;
            let warm = files_in(&self.directory.path().join(format!("warm/{id}")))?;
            println!(
                "node {id}: {} files, and {} warm ones",
                all.len(),
                warm.len()
            );
            all.extend(warm);
            self.at_most(&format!("files of node {id}"), all.len() as u64, NODE_FILES);
        }
        let indexed = indexed / u64::from(self.scale.replicas);
        println!("messages in the search index: {indexed}/{searchable}");
        self.at_most("messages in the search index", indexed, searchable);
        Ok(())
    }
}
