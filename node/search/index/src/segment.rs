//! The messages of each conversation in a segment of the index.
//!
//! The index consists of segments. Each is written once and sometimes merged into a larger one. The
//! messages of a segment are sorted by conversation. This module keeps the ranges of all
//! conversations in memory, about 20 bytes for each conversation and segment, so finding a range
//! needs no disk access. Invariant: `starts` is ascending and ends with the number of messages.
//!
//! A message is identified by its `DocId`, its position in the segment. A conversation's *number*
//! is its position among those of the segment, and indexes the lists of [`Segment`]. Its key is its
//! *slot*, the hash value that selects its shard, and then its id. Callers name conversations by a
//! 64-bit [`hash`], which is valid only in this process. Collisions are so unlikely that no code
//! compares the ids.
//!
//! The index settings in `fields` make Tantivy sort by that key. Opening a segment checks that.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use tantivy::columnar::{BytesColumn, ColumnValues, TermOrdHit};
use tantivy::index::SegmentId;
use tantivy::{DocId, SegmentReader, TantivyError};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::SlotRange;
use crate::fields::{CONVERSATION_KEY, SENT, SEQ, conversation_of, key_range_of};

/// A random seed, so that no client can choose ids with colliding hashes.
static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));

/// Number of messages that are read at once.
const BLOCK: usize = 1_024;

/// Returns the parent in an id of the form `thread:<seq>,<parent>`.
fn parent_of(conversation: &[u8]) -> Option<&[u8]> {
    let root = conversation.strip_prefix(b"thread:")?;
    root.splitn(2, |byte| *byte == b',').nth(1)
}

/// Returns the hash that identifies a conversation in this module.
pub(crate) fn hash(conversation: &[u8]) -> u64 {
    xxh3_64_with_seed(conversation, *SEED)
}

/// A segment of the index.
pub(crate) struct Segment {
    /// The seq of each message.
    pub seqs: Arc<dyn ColumnValues<u64>>,
    /// The time at which each message was sent, in milliseconds since 1970.
    pub sent: Arc<dyn ColumnValues<i64>>,
    conversation_keys: BytesColumn,
    /// The hash of each conversation, in the order of the messages.
    hashes: Vec<u64>,
    /// The first message of each conversation, followed by the number of all messages.
    starts: Vec<DocId>,
    /// The highest seq of each conversation. [`u32::MAX`] stands for this and all higher values.
    highest: Vec<u32>,
    /// The numbers of the conversations, sorted by hash.
    by_hash: Vec<u32>,
    /// The hash of each thread's parent, and the thread's number; sorted.
    threads: Vec<(u64, u32)>,
    /// The numbers of the conversations with posts. Those of one slot are consecutive.
    posts: Vec<Range<u32>>,
}

fn corrupt(what: &str) -> TantivyError {
    TantivyError::DataCorruption(tantivy::error::DataCorruption::comment_only(what))
}

/// Narrows a seq to 32 bits. All higher seqs become [`u32::MAX`].
fn saturated(seq: u64) -> u32 {
    u32::try_from(seq).unwrap_or(u32::MAX)
}

impl Segment {
    fn open(reader: &SegmentReader) -> tantivy::Result<Self> {
        let columns = reader.fast_fields();
        let conversation_keys = columns.bytes(CONVERSATION_KEY)?;
        let conversation_keys =
            conversation_keys.ok_or_else(|| corrupt("a segment has no conversations"))?;

        let mut hashes = Vec::with_capacity(conversation_keys.num_terms());
        let mut stream = conversation_keys.dictionary().stream()?;
        let (mut threads, mut posts) = (Vec::new(), Vec::<Range<u32>>::new());
        while stream.advance() {
            let (id, number) = (conversation_of(stream.key()), hashes.len() as u32);
            hashes.push(hash(id));
            threads.extend(parent_of(id).map(|parent| (hash(parent), number)));
            // The conversation `posts:<user>` has that user's posts. Neighbours join into one
            // range.
            if id.starts_with(b"posts:") {
                match posts.last_mut() {
                    Some(last) if last.end == number => last.end += 1,
                    _ => posts.push(number..number + 1),
                }
            }
        }
        threads.sort_unstable();

        let seqs = columns.u64(SEQ)?.first_or_default_col(0);
        let (starts, highest) = ranges(&conversation_keys, &*seqs, reader.max_doc(), hashes.len())?;
        let count = u32::try_from(hashes.len()).map_err(|_| corrupt("too many conversations"))?;
        let mut by_hash: Vec<u32> = (0..count).collect();
        by_hash.sort_unstable_by_key(|number| hashes[*number as usize]);

        Ok(Self {
            seqs,
            sent: columns.i64(SENT)?.first_or_default_col(0),
            conversation_keys,
            hashes,
            starts,
            highest,
            by_hash,
            threads,
            posts,
        })
    }

    /// Returns the numbers of the threads whose parent has this hash.
    pub fn threads_of(&self, parent: u64) -> impl Iterator<Item = u32> + '_ {
        let first = self.threads.partition_point(|(hash, _)| *hash < parent);
        let rest = self.threads[first..].iter();
        rest.map_while(move |(hash, number)| (*hash == parent).then_some(*number))
    }

    /// Returns the posts among a range of messages.
    pub fn posts_in(&self, within: Range<DocId>) -> impl Iterator<Item = Range<DocId>> + '_ {
        let posts = self.posts.iter().map(move |numbers| {
            let start = self.starts[numbers.start as usize].max(within.start);
            start..self.starts[numbers.end as usize].min(within.end)
        });
        posts.filter(|messages| !messages.is_empty())
    }

    /// Returns the numbers of the conversations with this hash. There is at most one, unless the id
    /// occurs in two slots.
    pub fn find(&self, hash: u64) -> impl Iterator<Item = u32> + '_ {
        let hash_at = |at: usize| self.hashes[self.by_hash[at] as usize];
        let count = self.by_hash.len();
        // The hashes are evenly distributed, so the position can be estimated from the value.
        let guess = ((u128::from(hash) * count as u128) >> 64) as usize;
        // Widen `low..high` in doubling steps until it has the first match, then search it by
        // halves. The first step of 8 affects only the speed.
        let (mut low, mut high, mut step) = (guess, guess, 8);
        while low > 0 && hash_at(low - 1) >= hash {
            low = low.saturating_sub(step);
            step *= 2;
        }
        step = 8;
        while high < count && hash_at(high) < hash {
            high = (high + step).min(count);
            step *= 2;
        }
        let between = &self.by_hash[low..high];
        let first = low + between.partition_point(|number| self.hashes[*number as usize] < hash);
        let found = self.by_hash[first..].iter().copied();
        found.take_while(move |number| self.hashes[*number as usize] == hash)
    }

    /// Returns the messages of a conversation.
    pub fn messages(&self, number: u32) -> Range<DocId> {
        let number = number as usize;
        self.starts[number]..self.starts[number + 1]
    }

    /// Returns the number of a message's conversation.
    pub fn number_of(&self, message: DocId) -> u32 {
        let after = self.starts.partition_point(|start| *start <= message);
        u32::try_from(after - 1).expect("there are not more conversations than messages")
    }

    /// Returns the hash of a conversation.
    pub fn hash_of(&self, number: u32) -> u64 {
        self.hashes[number as usize]
    }

    /// Whether a conversation may have a message with this seq or a higher one.
    pub fn reaches(&self, number: u32, seq: u64) -> bool {
        self.highest[number as usize] >= saturated(seq)
    }

    /// Returns the id of a conversation.
    pub fn conversation(&self, number: u32) -> tantivy::Result<String> {
        let mut conversation_key = Vec::new();
        if !self
            .conversation_keys
            .ord_to_bytes(number.into(), &mut conversation_key)?
        {
            return Err(corrupt("a conversation has no id"));
        }
        let id = conversation_of(&conversation_key).to_vec();
        String::from_utf8(id).map_err(|_| corrupt("a conversation id is not valid UTF-8"))
    }

    /// Returns the messages of a slot range.
    pub fn messages_in(&self, slots: &SlotRange) -> tantivy::Result<Range<DocId>> {
        let dictionary = self.conversation_keys.dictionary();
        let start = |conversation_key: &[u8]| {
            let (TermOrdHit::Exact(number) | TermOrdHit::Next(number)) =
                dictionary.term_ord_or_next(conversation_key)?;
            let last = self.starts.len() - 1;
            // After the last key, the dictionary may return any higher number.
            let number = usize::try_from(number).map_or(last, |number| number.min(last));
            Ok::<DocId, TantivyError>(self.starts[number])
        };
        let (from, to) = key_range_of(slots);
        let all = self.starts.last().copied().unwrap_or_default();
        Ok(start(&from)?..to.map_or(Ok(all), |to| start(&to))?)
    }
}

/// Returns the first message and the highest seq of each conversation.
fn ranges(
    conversation_keys: &BytesColumn,
    seqs: &dyn ColumnValues<u64>,
    messages: DocId,
    conversations: usize,
) -> tantivy::Result<(Vec<DocId>, Vec<u32>)> {
    let numbers = conversation_keys.ords().clone().first_or_default_col(0);
    let mut starts = Vec::with_capacity(conversations + 1);
    let mut highest = vec![0; conversations];
    // The conversation's number and the seq of each message in a block.
    let mut block = [(); BLOCK].map(|()| (0, 0));
    for first in (0..messages).step_by(BLOCK) {
        let length = BLOCK.min((messages - first) as usize);
        let block = &mut block[..length];
        for (at, (number, seq)) in (first..).zip(block.iter_mut()) {
            (*number, *seq) = (numbers.get_val(at), seqs.get_val(at));
        }
        for (at, (number, seq)) in (first..).zip(block.iter()) {
            let number = usize::try_from(*number).unwrap_or(usize::MAX);
            match starts.len().checked_sub(1) {
                Some(last) if last == number => {}
                // Every conversation has at least one message, and conversations are in order.
                _ if starts.len() == number && number < conversations => starts.push(at),
                _ => return Err(corrupt("messages are not in the order of conversations")),
            }
            highest[number] = saturated(*seq).max(highest[number]);
        }
    }
    if starts.len() == conversations {
        starts.push(messages)
    } else {
        return Err(corrupt("a conversation has no message"));
    }
    Ok((starts, highest))
}

/// The open segments. A segment never changes, so its id is enough as the key.
#[derive(Default)]
pub(crate) struct Segments(Mutex<HashMap<SegmentId, Arc<Segment>>>);

impl Segments {
    pub fn get(&self, reader: &SegmentReader) -> tantivy::Result<Arc<Segment>> {
        let id = reader.segment_id();
        if let Some(segment) = self.lock().get(&id) {
            return Ok(segment.clone());
        }
        // Opening reads all messages, so the lock is not held. Two threads may both open it, with
        // equal results.
        let segment = Arc::new(Segment::open(reader)?);
        self.lock().insert(id, segment.clone());
        Ok(segment)
    }

    /// Opens these segments and closes all others.
    pub fn keep(&self, readers: &[SegmentReader]) -> tantivy::Result<()> {
        for reader in readers {
            self.get(reader)?;
        }
        let is_kept = |id: &SegmentId| readers.iter().any(|reader| reader.segment_id() == *id);
        self.lock().retain(|id, _| is_kept(id));
        Ok(())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<SegmentId, Arc<Segment>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
