//! Adds messages to the index and removes them.
//!
//! The index is tantivy, which keeps messages in immutable *segments*. A removal only marks a
//! message, and its words stay in the files until a merge rewrites the segment. The erasure of a
//! user must not wait for that, so it *compacts*. A *watermark* is bytes in which the caller
//! records how far it has indexed. A commit stores it atomically with the messages.
//!
//! A message is identified by its *seq*, its position in its conversation, and by the 64-bit hash
//! of the conversation's id. The hash has a random seed, so no client can choose ids that collide.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tantivy::index::{SegmentId, SegmentMeta};
use tantivy::indexer::LogMergePolicy;
use tantivy::query::EmptyQuery;
use tantivy::{FutureResult, IndexReader, IndexWriter, TantivyDocument};

use crate::directory::{CloseGuard, InUseMarker};
use crate::doc_ranges::{DocRangeQuery, DocSelector};
use crate::fields::{Fields, Tag};
use crate::segment::{Segments, hash};
use crate::{Definition, Document, SearchError, SlotRange};

/// Number of segments of similar size that are merged into one.
const MERGED_MIN: usize = 8;
/// Number of messages above which a segment is no longer merged. Merging larger ones takes long and
/// needs 16 bytes of memory for each message.
const MERGED_MESSAGES_MAX: usize = 2_000_000;
/// Fraction of removed messages above which a segment is rewritten.
const REMOVED_MAX: f32 = 0.3;
/// Interval between two checks whether a merge has ended.
const MERGE_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Length of a segment's id, with which the names of its files begin.
const SEGMENT_ID_CHARACTERS: usize = 32;

/// The progress of rewriting the segments with removed messages.
pub struct Compaction {
    /// The segments that may have words of these messages.
    dirty: Vec<SegmentId>,
    /// Segments that have none, although later removals may mark them.
    clean: Vec<SegmentId>,
    /// The dirty segment that is being rewritten.
    merge: Option<(SegmentId, FutureResult<Option<SegmentMeta>>)>,
}

/// Changes the index. Changes are visible to searches after [`Writer::commit`]. Dropping the writer
/// discards uncommitted changes.
pub struct Writer {
    /// Must be dropped first: it keeps merges that outlive the writer from changing files.
    pub(crate) closes: CloseGuard,
    pub(crate) writer: IndexWriter<TantivyDocument>,
    pub(crate) reader: IndexReader,
    pub(crate) segments: Arc<Segments>,
    pub(crate) fields: Fields,
    pub(crate) definition: Definition,
    /// Must be dropped last: it deletes the file that tells the next start of a crash.
    pub(crate) _in_use: InUseMarker,
}

impl Writer {
    /// Adds messages and replaces existing ones. If a message occurs twice, the last one remains.
    /// Most efficient with many messages at once. Blocks if the threads cannot keep up.
    ///
    /// # Errors
    /// [`SearchError::Failed`].
    pub fn put(&mut self, documents: &[Document]) -> Result<(), SearchError> {
        // `last` has the position of each message's last occurrence in `documents`.
        let mut last = HashMap::with_capacity(documents.len());
        let mut seqs: HashMap<u64, Vec<u64>> = HashMap::new();
        for (at, document) in documents.iter().enumerate() {
            let conversation = hash(document.conversation.as_bytes());
            if last.insert((conversation, document.seq), at).is_none() {
                seqs.entry(conversation).or_default().push(document.seq);
            }
        }
        // Tantivy has no update. A removal affects only earlier additions, so it comes first.
        self.remove_messages(seqs)?;
        for (at, document) in documents.iter().enumerate() {
            let conversation = hash(document.conversation.as_bytes());
            if last.get(&(conversation, document.seq)) == Some(&at) {
                let fields = self.fields.document(document, &self.definition);
                self.writer.add_document(fields)?;
            }
        }
        Ok(())
    }

    /// Removes one message.
    ///
    /// # Errors
    /// [`SearchError::Failed`].
    pub fn remove(&mut self, conversation: &str, seq: u64) -> Result<(), SearchError> {
        let message = (hash(conversation.as_bytes()), vec![seq]);
        self.remove_messages(HashMap::from([message]))
    }

    /// Removes a conversation's messages through seq `up_to`.
    ///
    /// # Errors
    /// [`SearchError::Failed`].
    pub fn remove_conversation(
        &mut self,
        conversation: &str,
        up_to: u64,
    ) -> Result<(), SearchError> {
        self.remove_selected(DocSelector::Through(hash(conversation.as_bytes()), up_to))
    }

    /// Removes all messages of a conversation and of its threads.
    ///
    /// # Errors
    /// [`SearchError::Failed`].
    pub fn remove_with_threads(&mut self, conversation: &str) -> Result<(), SearchError> {
        // All messages after the seq 0.
        let all = (hash(conversation.as_bytes()), 0);
        self.remove_selected(DocSelector::Conversations(vec![all]))
    }

    /// Removes all messages of a slot range.
    ///
    /// # Errors
    /// [`SearchError::Failed`].
    pub fn remove_slots(&mut self, slots: SlotRange) -> Result<(), SearchError> {
        self.remove_selected(DocSelector::Slots(slots))
    }

    /// Removes all messages of a sender.
    pub fn remove_sender(&mut self, sender: &str) {
        self.writer
            .delete_term(self.fields.tag(Tag::Sender(sender)));
    }

    /// Begins to rewrite all segments with messages whose removal is committed, so that no file has their
    /// words. [`Writer::compact`] does the work.
    ///
    /// # Errors
    /// [`SearchError`].
    pub fn begin_compaction(&self) -> Result<Compaction, SearchError> {
        let (clean, dirty) = self.segment_ids()?;
        Ok(Compaction {
            clean,
            dirty,
            merge: None,
        })
    }

    /// Continues a compaction for about this time. Returns true when the old files are deleted. Merges
    /// have their own thread, so you can add and commit messages between two calls.
    ///
    /// # Errors
    /// [`SearchError`].
    pub fn compact(
        &mut self,
        compaction: &mut Compaction,
        time: Duration,
    ) -> Result<bool, SearchError> {
        let began = Instant::now();
        while !self.advance(compaction)? {
            if began.elapsed() >= time {
                return Ok(false);
            }
            std::thread::sleep(MERGE_CHECK_INTERVAL);
        }
        Ok(true)
    }

    /// Starts the next merge, unless one runs. Returns true at the end.
    fn advance(&mut self, compaction: &mut Compaction) -> Result<bool, SearchError> {
        if let Some((id, mut merge)) = compaction.merge.take() {
            match Pin::new(&mut merge).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => {
                    compaction.merge = Some((id, merge));
                    return Ok(false);
                }
                Poll::Ready(Ok(merged)) => {
                    compaction.dirty.retain(|other| *other != id);
                    compaction.clean.extend(merged.map(|segment| segment.id()));
                }
                Poll::Ready(Err(error)) => {
                    // Another merge may have replaced the segment, and not have saved the list of
                    // segments yet. The collection runs on the same thread, so it waits for that.
                    self.writer.garbage_collect_files().wait()?;
                    if self.segment_ids()?.1.contains(&id) {
                        return Err(error.into());
                    }
                }
            }
        }

        // If another merge has replaced a dirty segment, it may have begun before the removal. Its result
        // then has the words.
        let (clean, dirty) = self.segment_ids()?;
        if !compaction.dirty.iter().all(|id| dirty.contains(id)) {
            compaction.dirty.clone_from(&dirty);
            compaction.dirty.retain(|id| !compaction.clean.contains(id));
        }
        if let Some(&id) = compaction.dirty.last() {
            // A merge of one segment rewrites it without its removed messages.
            compaction.merge = Some((id, self.writer.merge(&[id])));
            return Ok(false);
        }

        // The reader keeps the files of its segments in use, so it must move to the new ones first.
        // A merge from before the compaction may still hold others.
        self.reload()?;
        self.writer.garbage_collect_files().wait()?;
        let files = self.writer.index().directory().list_managed_files();
        let mut names = (files.iter()).filter_map(|file| file.to_str()?.split('.').next());
        let is_live = |name: &str| {
            clean
                .iter()
                .chain(&dirty)
                .any(|id| id.uuid_string() == name)
        };
        Ok(names.all(|name| name.len() != SEGMENT_ID_CHARACTERS || is_live(name)))
    }

    /// The committed segments without removed messages, and those with some.
    fn segment_ids(&self) -> Result<(Vec<SegmentId>, Vec<SegmentId>), SearchError> {
        let segments = self.writer.index().searchable_segment_metas()?;
        let ids = |has_deletes: bool| {
            let chosen = segments
                .iter()
                .filter(|one| one.has_deletes() == has_deletes);
            chosen.map(SegmentMeta::id).collect::<Vec<_>>()
        };
        Ok((ids(false), ids(true)))
    }

    fn remove_messages(&mut self, mut seqs: HashMap<u64, Vec<u64>>) -> Result<(), SearchError> {
        seqs.values_mut().for_each(|seqs| seqs.sort_unstable());
        if seqs.is_empty() {
            Ok(())
        } else {
            self.remove_selected(DocSelector::Messages(seqs))
        }
    }

    fn remove_selected(&mut self, selector: DocSelector) -> Result<(), SearchError> {
        let removed = DocRangeQuery {
            segments: self.segments.clone(),
            selector: Arc::new(selector),
        };
        self.writer.delete_query(Box::new(removed))?;
        Ok(())
    }

    /// Makes all changes durable together with the caller's `watermark`, and visible to searches.
    ///
    /// # Errors
    /// [`SearchError::Failed`].
    pub fn commit(&mut self, watermark: &[u8]) -> Result<(), SearchError> {
        let mut commit = self.writer.prepare_commit()?;
        commit.set_payload(&payload(watermark));
        commit.commit()?;
        self.reload()
    }

    /// Discards all changes since the last commit. Call this after an error of any other method:
    /// until then, later commits may succeed without their messages.
    ///
    /// # Errors
    /// [`SearchError::Failed`]. Call it again later.
    pub fn roll_back(&mut self) -> Result<(), SearchError> {
        // A writer whose rollback fails is unusable, so first try what the rollback reads.
        self.writer.index().load_metas()?;
        self.writer.rollback()?;
        configure(&self.writer)?;
        // The next commit may need the name of a file that the failed one has left. If the disk is
        // still full, that commit fails, and this is retried.
        let _ = self.writer.garbage_collect_files().wait();
        Ok(())
    }

    pub(crate) fn reload(&self) -> Result<(), SearchError> {
        self.reader.reload()?;
        let searcher = self.reader.searcher();
        Ok(self.segments.keep(searcher.segment_readers())?)
    }

    /// Returns the watermark of the last commit, or `None` if there was no commit.
    ///
    /// # Errors
    /// [`SearchError::Failed`].
    pub fn watermark(&self) -> Result<Option<Vec<u8>>, SearchError> {
        let metas = self.writer.index().load_metas()?;
        Ok(metas.payload.as_deref().and_then(watermark))
    }

    /// Waits until running merges are complete, and closes the index.
    ///
    /// # Errors
    /// [`SearchError::Failed`].
    pub fn close(self) -> Result<(), SearchError> {
        let merged = self.writer.wait_merging_threads();
        // Only now, because the merges could not save their results in a closed directory.
        drop(self.closes);
        Ok(merged?)
    }
}

/// Prepares a writer that is new, or was rolled back.
pub(crate) fn configure(writer: &IndexWriter) -> tantivy::Result<()> {
    // The first removal gets the number of the last commit. A merge may then consider it already
    // applied in segments where it is not. So the first removal selects no messages.
    writer.delete_query(Box::new(EmptyQuery))?;
    let mut merging = LogMergePolicy::default();
    merging.set_min_num_segments(MERGED_MIN);
    merging.set_max_docs_before_merge(MERGED_MESSAGES_MAX);
    merging.set_del_docs_ratio_before_merge(REMOVED_MAX);
    writer.set_merge_policy(Box::new(merging));
    Ok(())
}

/// The format of the index. An index with another format is rebuilt. Increase it whenever
/// [`crate::words`] or the fields change.
const FORMAT: &str = "6:";

fn payload(watermark: &[u8]) -> String {
    format!("{FORMAT}{}", STANDARD.encode(watermark))
}

/// Decodes the output of [`payload`]. Returns `None` if another format wrote it.
pub(crate) fn watermark(payload: &str) -> Option<Vec<u8>> {
    STANDARD.decode(payload.strip_prefix(FORMAT)?).ok()
}

#[cfg(test)]
mod tests {
    use crate::{Document, Options, open};

    #[test]
    fn compaction_drops_the_words_of_a_removed_sender() -> Result<(), Box<dyn std::error::Error>> {
        let directory = tempfile::tempdir()?;
        let mut writer = open(directory.path(), &Options::default())?.writer;
        let document = |seq: u64| Document {
            slot: 0,
            conversation: "team".to_owned(),
            seq,
            sender: if seq == 1 { "eve" } else { "bob" }.to_owned(),
            sent_at_ms: 0,
            text: if seq == 1 { "secret" } else { "hello" }.to_owned(),
            file_names: Vec::new(),
            has: Vec::new(),
            attributes: Vec::new(),
            is_withheld: false,
        };
        writer.put(&(1..=10).map(document).collect::<Vec<_>>())?;
        writer.commit(b"one")?;
        writer.remove_sender("eve");
        writer.commit(b"two")?;
        // It counts removed messages, too.
        let count = |writer: &super::Writer, word: &str| {
            writer.reader.searcher().doc_freq(&writer.fields.word(word))
        };
        assert_eq!(count(&writer, "secret")?, 1);
        // New messages do not wait for the compaction, and their removals do not prolong it.
        let (mut compaction, mut seq) = (writer.begin_compaction()?, 10);
        while !writer.compact(&mut compaction, std::time::Duration::ZERO)? {
            writer.put(&[document(seq)])?;
            writer.commit(b"two")?;
            seq = 2 + (seq + 1) % 9;
        }
        assert_eq!(count(&writer, "secret")?, 0);
        assert_eq!(writer.reader.searcher().num_docs(), 9);
        assert_eq!(writer.watermark()?, Some(b"two".to_vec()));
        Ok(())
    }
}
