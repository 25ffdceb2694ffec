//! Groups: conversations with members, roles and rules. Channels, rooms and support teams are
//! groups, too.
//!
//! Ann creates a group and becomes its owner. She adds Bob, which appends a system message to the
//! [timeline](crate::timeline). Bob's membership begins at that entry, and its delivery tells his
//! shard. Carol's settings do not let Ann add her, so she gets an invitation instead.
//!
//! A *large* group, with more members than its threshold, delivers its messages to no inbox. Each
//! member's unread count is then computed from an index beside the timeline.
//!
//! # Invariants
//! - A group with members has exactly one owner.
//! - Each change of members is a timeline entry.
//! - No member has an invitation.
//! - `head.join_requests` is the number of pending requests.
//!
//! # Files
//! - `records/`: invitations, invite codes and join requests. The head and the members are records
//!   of the timeline, because other conversations have them, too.
//! - `commands.rs`: the creation of a group, and all changes by users.
//! - `apply/`: `open_group` has the steps that all changes share. `changes` creates a group and
//!   changes its settings, and `members` adds and removes users. `invitations`, `joining` and
//!   `grants` let users in later. `message_rules` has slow mode, `large_groups` the switch between
//!   the sizes, and `group_count` a user's number of groups. `ended_groups` deletes what an empty
//!   group leaves.
//! - `read/`: invitations, join requests, the recipients of an entry, and unread counts in large
//!   groups.
//! - [`settings`]: the profile and the rules, and changes to them.
//! - [`permissions`]: what each role may do.
//! - [`joining`]: the limits of join requests.

pub(crate) mod apply;
pub(crate) mod commands;
pub mod joining;
pub mod permissions;
pub(crate) mod read;
pub(crate) mod records;
pub mod settings;
