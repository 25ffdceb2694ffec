//! Messages as a table in a Parquet file, for analysis with DuckDB, Spark or pandas. Carillon
//! cannot import this format.
//!
//! [`Table`] buffers rows in memory, at most [`ROWS_MAX`] rows or [`ROWS_BYTES_MAX`] bytes.
//!
//! `carillon export` pushes each message, and then calls [`Table::finish`]. Parquet stores a group
//! of rows column by column, so the buffer has a vector for each column.

use std::io::{self, Write};
use std::sync::Arc;

use carillon_proto::{json, v1};
use parquet::basic::Compression;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

use crate::Message;

/// Number of rows that are written together.
const ROWS_MAX: usize = 64 << 10;
/// Size in bytes at which the buffered rows are written earlier.
const ROWS_BYTES_MAX: usize = 64 << 20;
/// The columns. `text` is the readable text of a message, `content` the whole content as JSON.
const SCHEMA: &str = "message messages {
    required binary conversation_id (utf8);
    required binary id (utf8);
    required binary sender_id (utf8);
    required int64 sent_at (timestamp(millis,true));
    optional binary reply_to (utf8);
    optional binary text (utf8);
    required binary content (utf8);
}";

/// A Parquet file with a row for each message.
pub struct Table<W: Write + Send> {
    file: SerializedFileWriter<W>,
    rows: Rows,
}

#[derive(Default)]
struct Rows {
    conversation_ids: Vec<ByteArray>,
    ids: Vec<ByteArray>,
    sender_ids: Vec<ByteArray>,
    sent_at: Vec<i64>,
    replies: Vec<Option<ByteArray>>,
    texts: Vec<Option<ByteArray>>,
    contents: Vec<ByteArray>,
    /// The size of `contents`. It stands for the whole buffer, because the other columns are
    /// smaller.
    bytes: usize,
}

/// Unwraps an error of the output, so that the caller sees its original kind.
fn failed(error: ParquetError) -> io::Error {
    match error {
        ParquetError::External(source) => match source.downcast() {
            Ok(error) => *error,
            Err(source) => io::Error::other(source),
        },
        error => io::Error::other(error),
    }
}

/// Returns the readable text of a message.
fn text(content: &v1::Content) -> Option<&str> {
    (!content.text.is_empty()).then_some(&content.text)
}

impl<W: Write + Send> Table<W> {
    /// Creates a table without rows.
    ///
    /// # Errors
    /// The errors of `out`.
    pub fn new(out: W) -> io::Result<Self> {
        let schema = parse_message_type(SCHEMA).expect("a valid schema");
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY);
        let file = SerializedFileWriter::new(out, Arc::new(schema), Arc::new(properties.build()));
        Ok(Self {
            file: file.map_err(failed)?,
            rows: Rows::default(),
        })
    }

    /// Adds a row.
    ///
    /// # Errors
    /// The errors of the file.
    pub fn push(&mut self, message: &Message) -> io::Result<()> {
        let content = json::to_value(&message.content).to_string();
        let rows = &mut self.rows;
        rows.bytes += content.len();
        rows.contents.push(content.into_bytes().into());
        rows.texts.push(text(&message.content).map(ByteArray::from));
        let reply_to = message.reply_to.as_deref();
        rows.replies.push(reply_to.map(ByteArray::from));
        rows.sent_at.push(message.sent_at_ms);
        rows.sender_ids.push(message.sender.as_str().into());
        rows.ids.push(message.id.as_str().into());
        let conversation = message.conversation.as_str();
        rows.conversation_ids.push(conversation.into());
        if rows.ids.len() >= ROWS_MAX || rows.bytes >= ROWS_BYTES_MAX {
            self.write()
        } else {
            Ok(())
        }
    }

    /// Writes the buffered rows as one row group.
    fn write(&mut self) -> io::Result<()> {
        let rows = std::mem::take(&mut self.rows);
        if rows.ids.is_empty() {
            return Ok(());
        }
        let written = (|| {
            let mut group = self.file.next_row_group()?;
            // In the order of the schema.
            column::<ByteArrayType, _>(&mut group, &rows.conversation_ids, None)?;
            column::<ByteArrayType, _>(&mut group, &rows.ids, None)?;
            column::<ByteArrayType, _>(&mut group, &rows.sender_ids, None)?;
            column::<Int64Type, _>(&mut group, &rows.sent_at, None)?;
            optional_column(&mut group, rows.replies)?;
            optional_column(&mut group, rows.texts)?;
            column::<ByteArrayType, _>(&mut group, &rows.contents, None)?;
            group.close()
        })();
        written.map(drop).map_err(failed)
    }

    /// Writes the remaining rows and the footer. Without the footer, the file is unreadable.
    ///
    /// # Errors
    /// The errors of the file.
    pub fn finish(mut self) -> io::Result<()> {
        self.write()?;
        self.file.close().map(drop).map_err(failed)
    }
}

/// Writes the next column. `has_value` is Parquet's definition levels: for each row of an optional
/// column, 1 if it has a value and 0 for null. `values` has no entries for nulls.
fn column<T: DataType, W: Write + Send>(
    group: &mut SerializedRowGroupWriter<'_, W>,
    values: &[T::T],
    has_value: Option<&[i16]>,
) -> Result<(), ParquetError> {
    let column = group.next_column()?;
    let mut column = column.ok_or_else(|| ParquetError::General("no such column".to_owned()))?;
    column.typed::<T>().write_batch(values, has_value, None)?;
    column.close()
}

fn optional_column<W: Write + Send>(
    group: &mut SerializedRowGroupWriter<'_, W>,
    values: Vec<Option<ByteArray>>,
) -> Result<(), ParquetError> {
    let has_value: Vec<i16> = values.iter().map(|value| value.is_some().into()).collect();
    let values: Vec<ByteArray> = values.into_iter().flatten().collect();
    column::<ByteArrayType, _>(group, &values, Some(&has_value))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use parquet::file::reader::{FileReader as _, SerializedFileReader};
    use parquet::record::RowAccessor as _;

    use super::*;

    #[test]
    fn parquet_table_has_one_row_for_each_message() {
        let message = |number: usize| Message {
            conversation: "team".to_owned(),
            id: number.to_string(),
            sender: "al".to_owned(),
            sent_at_ms: 1_700_000_000_000 + number as i64,
            reply_to: (number > 0).then(|| (number - 1).to_string()),
            content: if number.is_multiple_of(2) {
                v1::Content::plain(format!("hello {number} ♪"))
            } else {
                v1::Content::default()
            },
            ..Message::default()
        };
        // The last case has more rows than are written together.
        for count in [0, 3, ROWS_MAX + 1] {
            let mut file = Vec::new();
            let mut table = Table::new(&mut file).expect("a table");
            let messages = (0..count).map(message);
            messages.for_each(|message| table.push(&message).expect("a row"));
            table.finish().expect("it is written");
            let reader = SerializedFileReader::new(Bytes::from(file)).expect("a file");
            let rows = reader.get_row_iter(None).expect("rows");
            let mut rows = rows.map(|row| row.expect("a row"));
            for number in 0..count {
                let row = rows.next().expect("one more");
                assert_eq!(row.get_string(1).expect("an id"), &number.to_string());
                assert_eq!(
                    row.get_timestamp_millis(3).expect("a time"),
                    1_700_000_000_000 + number as i64
                );
                assert_eq!(row.get_string(4).is_ok(), number > 0);
                let text = row.get_string(5).ok().cloned();
                assert_eq!(
                    text,
                    number
                        .is_multiple_of(2)
                        .then(|| format!("hello {number} ♪"))
                );
            }
            assert!(rows.next().is_none());
        }
    }
}
