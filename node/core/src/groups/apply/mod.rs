//! The rules that change groups.

pub(crate) mod changes;
pub(crate) mod ended_groups;
pub(crate) mod grants;
pub(crate) mod group_count;
pub(crate) mod invitations;
pub(crate) mod joining;
pub(crate) mod large_groups;
pub(crate) mod members;
pub(crate) mod message_rules;
pub(crate) mod open_group;
