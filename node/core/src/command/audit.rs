//! The command of the audit log.

use carillon_codec::{Decode, Encode};

use crate::audit::AuditId;
use crate::records::AuditRecord;

/// Stores an audit record, or a later version of it. It may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct StoreAuditRecord {
    /// The record's id.
    pub id: AuditId,
    /// The whole record.
    pub record: Box<AuditRecord>,
    /// How long a new record is kept, in seconds.
    pub retention_s: u32,
}
