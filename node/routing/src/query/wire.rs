//! Queries and answers between a router and a shard.
//!
//! An encoded query is its tag and its binary form. An encoded answer is the number of records that
//! the shard has read, that tag, and the answer's binary form.
//!
//! The tag is one byte that names the kind of query. An answer has `MALFORMED` or `REJECTED` in its
//! place if the query has failed, so no query may have these tags.

use std::any::type_name;

use bytes::{BufMut as _, Bytes, BytesMut};
use carillon_api::error::Failure;
use carillon_codec::{Decode, DecodeError, Encode, Reader};
use carillon_core::{CommandError, ParseIdError, UserId};

use super::subject::Subject;
use super::{AnswerKind, Query};
use crate::operation::OperationError;

/// The initial capacity of the buffer of a query or an answer, in bytes. Small ones fit, and need
/// no second allocation.
const BUFFER_BYTES: usize = 128;
/// The tag of the answer to a malformed query. Nothing follows it.
pub(super) const MALFORMED: u8 = 0;
/// The tag of the answer to a rejected query. A [`CommandError`] follows it.
pub(super) const REJECTED: u8 = 255;

/// A query with its own type of answer.
pub trait TypedQuery: Encode {
    /// The answer if the query is not rejected.
    type Answer: Decode;
    /// The first byte of the encoded query and of its answer.
    const TAG: u8;

    /// The field that selects the shard.
    fn subject(&self) -> &dyn Subject;

    /// The answer in the form that all answers share.
    fn answer_kind(answer: Self::Answer) -> AnswerKind;

    /// Encodes the query for [`Query::decode`].
    fn encoded(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(BUFFER_BYTES);
        out.put_u8(Self::TAG);
        self.write(&mut out);
        out.freeze()
    }
}

impl Query {
    /// Decodes what [`TypedQuery::encoded`] returns.
    ///
    /// # Errors
    /// When the query is damaged, has an invalid id, or is of a kind that this release lacks.
    pub fn decode(encoded: &Bytes) -> Result<Self, DecodeError> {
        // Ids from outside the state must follow all rules of their type. Stored ones are checked
        // less strictly.
        Reader::shared("query", encoded).checking_ids().read_all()
    }
}

/// A client's request that one shard answers, with the user who reads.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub struct ClientRead<R> {
    /// The user who reads.
    pub user: UserId,
    /// The client's request, with its page size and page token as the client sent them.
    pub request: R,
}

/// What the gateway checks of each [`ClientRead`] before it sends it.
pub trait CheckedRead: TypedQuery {
    /// Checks the parts of the request that all reads have.
    ///
    /// # Errors
    /// When the id that selects the shard is invalid, or else the page token.
    fn check(&self) -> Result<(), Failure>;
}

/// Why a query has no answer of its kind.
#[derive(Debug, PartialEq, Eq)]
pub enum QueryError {
    /// The query is rejected; the caller gets this error.
    Rejected(CommandError),
    /// The query is malformed. Gateways never send such queries, so the caller gets an internal
    /// error.
    Malformed,
}

impl From<CommandError> for QueryError {
    fn from(error: CommandError) -> Self {
        QueryError::Rejected(error)
    }
}

impl From<ParseIdError> for QueryError {
    fn from(_: ParseIdError) -> Self {
        QueryError::Malformed
    }
}

/// The gateway has done the same check, and has sent the failure to the client.
impl From<Failure> for QueryError {
    fn from(_: Failure) -> Self {
        QueryError::Malformed
    }
}

/// A shard's answer to a query of any kind.
#[derive(Debug)]
pub struct Answer {
    /// The answer, which has the kind of the query.
    pub result: Result<AnswerKind, QueryError>,
    /// The number of records that the shard has read for this answer. They count against the user's
    /// rate limit of work.
    pub records_read: u64,
}

impl Answer {
    /// An answer that reports no records.
    pub fn of(kind: AnswerKind) -> Self {
        Self {
            result: Ok(kind),
            records_read: 0,
        }
    }

    /// A rejection that reports no records.
    pub fn rejected(rejection: CommandError) -> Self {
        Self {
            result: Err(rejection.into()),
            records_read: 0,
        }
    }

    /// Encodes the answer for the router that sent the query.
    pub fn into_bytes(self) -> Bytes {
        let mut out = BytesMut::with_capacity(BUFFER_BYTES);
        self.records_read.write(&mut out);
        match self.result {
            Ok(kind) => kind.write(&mut out),
            Err(QueryError::Rejected(error)) => {
                out.put_u8(REJECTED);
                error.write(&mut out);
            }
            Err(QueryError::Malformed) => out.put_u8(MALFORMED),
        }
        out.freeze()
    }
}

/// The answer to a query, or why the shard rejected it.
pub type QueryResult<Q> = Result<<Q as TypedQuery>::Answer, CommandError>;

/// The work that a query has caused.
#[derive(Debug, Clone, Copy)]
pub struct QueryWork {
    /// The number of records that the shard has read.
    pub records_read: u64,
    /// The size of the encoded answer, in bytes.
    pub answer_bytes: usize,
}

/// Decodes the answer to a query, and passes its work to `count`, which charges the user for it.
///
/// # Errors
/// [`OperationError::Internal`] when the query was malformed, or the answer is damaged or of another
/// kind. That is a bug.
pub(crate) fn decode_answer<Q: TypedQuery>(
    answer: Bytes,
    count: fn(QueryWork),
) -> Result<QueryResult<Q>, OperationError> {
    let decoded = match open_answer(&answer, Q::TAG, count) {
        Ok(Ok(reader)) => reader.read_all().map(Ok),
        Ok(Err(rejection)) => Ok(Err(rejection)),
        Err(error) => Err(error),
    };
    decoded.map_err(|error| OperationError::unexpected_answer(type_name::<Q>(), error))
}

/// Reads what precedes the answer of the kind `expected`. It is compiled once for all kinds.
fn open_answer(
    answer: &Bytes,
    expected: u8,
    count: fn(QueryWork),
) -> Result<Result<Reader<'_>, CommandError>, DecodeError> {
    let mut reader = Reader::shared("answer", answer).checking_ids();
    let records_read = reader.varint()?;
    let tag = reader.u8()?;
    // Count before the tag is checked: a rejected query has caused work, too.
    count(QueryWork {
        records_read,
        answer_bytes: reader.remaining(),
    });
    match tag {
        REJECTED => reader.read_all().map(Err),
        tag if tag == expected => Ok(Ok(reader)),
        _ => Err(reader.corrupt("the query was malformed, or of another kind")),
    }
}
