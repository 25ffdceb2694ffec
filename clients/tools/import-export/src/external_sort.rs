//! Sorts records of a fixed size on disk, and finds them there. A record is an array of `WORDS` numbers,
//! and sorts by its first word, then by its second, and so on.
//!
//! The files have no names, so that nothing remains of them when the process is killed.
//!
//! An import uses it for the indexes of its messages, so that its memory does not grow with the
//! file. `Sorter` sorts *runs* of records in memory, appends them to one file, and merges them.
//! Since records have a fixed size, a binary search works directly on a file.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufWriter, IntoInnerError, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

/// Number of records that are sorted in memory at a time. That takes 512 KiB for each word.
const RUN_RECORDS_MAX: usize = 1 << 16;
/// Number of records that are read from each run at a time. All runs merge in one pass, each with
/// such a buffer. So a larger number saves reads, but costs memory for each run.
const MERGED_RECORDS_MAX: u64 = 64;
const WORD_BYTES: usize = size_of::<u64>();

/// A temporary file to which bytes are appended.
pub(crate) struct Spool {
    out: BufWriter<File>,
    length_bytes: u64,
}

impl Spool {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            out: BufWriter::new(tempfile::tempfile()?),
            length_bytes: 0,
        })
    }

    /// Appends bytes, and returns their position.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<Range<u64>> {
        self.out.write_all(bytes)?;
        let start = self.length_bytes;
        self.length_bytes += bytes.len() as u64;
        Ok(start..self.length_bytes)
    }

    pub fn finish(self) -> io::Result<File> {
        self.out.into_inner().map_err(IntoInnerError::into_error)
    }
}

/// Appends records to a temporary file, in the given order.
pub(crate) struct RecordWriter<const WORDS: usize>(Spool);

impl<const WORDS: usize> RecordWriter<WORDS> {
    pub fn new() -> io::Result<Self> {
        Spool::new().map(Self)
    }

    pub fn push(&mut self, record: [u64; WORDS]) -> io::Result<()> {
        let bytes = record.map(u64::to_le_bytes);
        self.0.append(bytes.as_flattened()).map(drop)
    }

    pub fn finish(self) -> io::Result<Records<WORDS>> {
        Ok(Records {
            count: self.0.length_bytes / (WORDS * WORD_BYTES) as u64,
            file: self.0.finish()?,
        })
    }
}

/// Records in a temporary file.
pub(crate) struct Records<const WORDS: usize> {
    file: File,
    count: u64,
}

impl<const WORDS: usize> Records<WORDS> {
    fn read(&self, positions: Range<u64>) -> io::Result<Vec<[u64; WORDS]>> {
        let count = (positions.end - positions.start) as usize;
        let mut records = vec![[[0; WORD_BYTES]; WORDS]; count];
        let bytes = records.as_flattened_mut().as_flattened_mut();
        let offset = positions.start * (WORDS * WORD_BYTES) as u64;
        self.file.read_exact_at(bytes, offset)?;
        let records = records.into_iter();
        Ok(records.map(|words| words.map(u64::from_le_bytes)).collect())
    }

    pub fn get(&self, position: u64) -> io::Result<[u64; WORDS]> {
        Ok(self.read(position..position + 1)?[0])
    }

    /// Returns a record that starts with `key`, and its position. The records must be sorted.
    /// If several records match, it returns any of them. `key` has at most `WORDS` words.
    pub fn find(&self, key: &[u64]) -> io::Result<Option<(u64, [u64; WORDS])>> {
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low.midpoint(high);
            let record = self.get(middle)?;
            match record[..key.len()].cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(Some((middle, record))),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Ok(None)
    }

    /// Returns the positions of the records that start with `word`. The records must be sorted.
    /// `word` must be less than `u64::MAX`.
    pub fn range(&self, word: u64) -> io::Result<Range<u64>> {
        Ok(self.count_below(word)?..self.count_below(word + 1)?)
    }

    fn count_below(&self, word: u64) -> io::Result<u64> {
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle)?[0] < word {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}

/// Sorts any number of records: it writes sorted runs, and then merges them.
pub(crate) struct Sorter<const WORDS: usize> {
    /// The records of the current run, not sorted yet.
    run: Vec<[u64; WORDS]>,
    /// The finished runs, one after another.
    runs: RecordWriter<WORDS>,
}

impl<const WORDS: usize> Sorter<WORDS> {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            run: Vec::new(),
            runs: RecordWriter::new()?,
        })
    }

    pub fn push(&mut self, record: [u64; WORDS]) -> io::Result<()> {
        self.run.push(record);
        match self.run.len() {
            RUN_RECORDS_MAX => self.write_run(),
            _ => Ok(()),
        }
    }

    fn write_run(&mut self) -> io::Result<()> {
        self.run.sort_unstable();
        let mut records = self.run.drain(..);
        records.try_for_each(|record| self.runs.push(record))
    }

    /// Calls `on_record` for each record, in ascending order.
    pub fn merge(
        mut self,
        mut on_record: impl FnMut([u64; WORDS]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.write_run()?;
        drop(self.run);
        let records = self.runs.finish()?;

        // All runs but the last have exactly `RUN_RECORDS_MAX` records, so no boundaries are
        // stored.
        let starts = (0..records.count).step_by(RUN_RECORDS_MAX);
        let runs = starts.map(|start| Run {
            unread: start..records.count.min(start + RUN_RECORDS_MAX as u64),
            buffer: Vec::new().into_iter(),
        });
        let mut runs: Vec<Run<WORDS>> = runs.collect();

        // The heap has the smallest remaining record of each run.
        let mut heads = BinaryHeap::new();
        for (index, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next(&records)?.map(|head| Reverse((head, index))));
        }
        while let Some(Reverse((record, index))) = heads.pop() {
            on_record(record)?;
            heads.extend(
                runs[index]
                    .next(&records)?
                    .map(|head| Reverse((head, index))),
            );
        }
        Ok(())
    }

    pub fn finish(self) -> io::Result<Records<WORDS>> {
        let mut sorted = RecordWriter::new()?;
        self.merge(|record| sorted.push(record))?;
        sorted.finish()
    }
}

/// The rest of a sorted run.
struct Run<const WORDS: usize> {
    buffer: std::vec::IntoIter<[u64; WORDS]>,
    unread: Range<u64>,
}

impl<const WORDS: usize> Run<WORDS> {
    fn next(&mut self, records: &Records<WORDS>) -> io::Result<Option<[u64; WORDS]>> {
        if self.buffer.as_slice().is_empty() {
            let end = self.unread.end.min(self.unread.start + MERGED_RECORDS_MAX);
            self.buffer = records.read(self.unread.start..end)?.into_iter();
            self.unread.start = end;
        }
        Ok(self.buffer.next())
    }
}
