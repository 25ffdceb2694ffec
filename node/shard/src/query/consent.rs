//! Queries for consent, and for the users who block a user.
//!
//! *Consent* is a user's choice of who may add them to groups. To add users, the gateway first asks
//! the group's shard for the `Candidates`: those who are no members and have not asked to join. It
//! then asks their own shards for `Admissions`: whether each one lets the actor add them.

use carillon_clock::now;
use carillon_core::apply::may_message;
use carillon_core::groups::permissions::Action;
use carillon_core::read::Reader;
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, UserId, read};
use carillon_routing::query;

use crate::query::{Answerable, QueryError};

/// Maximum number of blockers in an answer. A user with more sees no read positions at all.
/// A partial list would reveal the positions of the blockers that it lacks.
const BLOCKERS_MAX: usize = 1_000;

/// Rejects a user who may not add members to the group.
pub(super) fn check_may_add(
    view: &impl ReadView,
    group: &ConversationId,
    user: &UserId,
) -> Result<(), QueryError> {
    if Reader::new(view, group, user, now())
        .access()?
        .allows(Action::Add)
    {
        Ok(())
    } else {
        Err(CommandError::InsufficientRole.into())
    }
}

impl Answerable for query::Admissions {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        // `default` is the cluster's rule for users who have made no choice.
        let (actor, default) = (&self.actor, self.default_can_add);
        let answers = self.users.iter().map(|user| {
            let admission = read::admission(view, user, actor, default);
            (user.clone(), admission)
        });
        Ok(answers.collect())
    }
}

/// The number of groups that a user is in besides this one.
impl Answerable for query::OtherGroups {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::other_groups(view, &self.user, &self.group))
    }
}

impl Answerable for query::Candidates {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        check_may_add(view, &self.conversation, &self.actor)?;
        if !self.conversation.is_group() {
            return Err(CommandError::NotAGroup.into());
        }
        let mut users = self.users.clone();
        users.retain(|user| read::needs_consent(view, &self.conversation, user));
        Ok(users)
    }
}

/// The users whose read positions are hidden from this one; `None` if there are too many.
impl Answerable for query::Blockers {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::blockers(view, &self.user, BLOCKERS_MAX))
    }
}

impl Answerable for query::MayMessage {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let (direct, sender) = (&self.conversation, &self.sender);
        Ok(may_message(view, now(), direct, sender, self.can_message))
    }
}
