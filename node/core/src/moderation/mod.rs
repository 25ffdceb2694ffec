//! Moderation: reports, content filters, the actions of moderators, and the audit log.
//!
//! Bob reports a message of Ann. The report stores a copy, so Ann cannot destroy the evidence by an
//! edit or a deletion. Carol reports the same message, and joins the open report. A moderator
//! deletes the message and resolves the report. The audit log records the moderator's calls.
//!
//! # Invariants
//! - A report is open or resolved, and its first decision stays.
//! - Each reporter counts once.
//! - A copy stays until its report is deleted or its sender is erased.
//! - The version of the filters only grows.
//!
//! # Files
//! - `records/`: reports and audit records.
//! - `commands.rs`: the changes of reports, filters and the audit log, and those by moderators.
//! - `apply/`: `reports`, `filters` and `audit` store these. `groups` changes a group without the
//!   checks of a role. A moderator's change of a message takes the path of all such changes, in the
//!   [timeline](crate::timeline).
//! - `read/`: reports, filters and the audit log. `messages` reads any timeline, and finds what a
//!   user wrote.
//! - [`reports`]: the subjects, reasons and decisions of reports.
//! - [`audit`]: the recorded calls and their targets.

pub(crate) mod apply;
pub mod audit;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;
pub mod reports;
