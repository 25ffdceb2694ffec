//! Consent and the budget of new contacts: the steps that protect users from strangers before a
//! conversation's shard gets a command. Application backends skip them.
//!
//! Consent: each user's settings say who may add the user to a group; others can only invite. The
//! budget limits how many strangers a user can approach in a day.
//!
//! Each check runs only if its rule applies to the caller. A *reserved* kind of conversation is one
//! that the configuration lets only the application backend begin.
//!
//! Owner of no state.

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_config::consent::ConsentRules;
use carillon_core::command::{CountInvitations, ReserveMembership, SpendBudget};
use carillon_core::contacts::consent::{Admission, Consent};
use carillon_core::records::ConversationKind;
use carillon_core::users::budget::Expense;
use carillon_core::{ConversationId, UserId};
use carillon_ports::security::credential_of;
use carillon_routing::first_message::FirstMessageRules;
use carillon_routing::query;
use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::intake::{Actor, Intake};

/// Maximum number of reservations that one call has in flight.
const RESERVATIONS_CONCURRENT_MAX: usize = 128;

/// The ids of users, for a response.
pub(crate) fn user_ids(users: &[UserId]) -> Vec<String> {
    users.iter().map(|user| user.as_str().to_owned()).collect()
}

impl Intake {
    /// The rules for the first messages of a caller.
    pub(crate) fn first_message_rules(&self, caller: &Caller) -> FirstMessageRules {
        let rules = &self.admission.limits.consent;
        FirstMessageRules {
            default_can_message: rules.can_message,
            new_contacts_per_day: rules.budget(caller),
            is_reserved: rules.reserves_kind(ConversationKind::Direct)
                && ConsentRules::apply_to(caller),
        }
    }

    /// Checks a write that creates its conversation if that does not exist.
    ///
    /// # Errors
    /// NOT_ALLOWED if a user would begin a conversation of a reserved kind.
    pub(crate) async fn check_may_begin(
        &self,
        Actor { caller, user }: Actor<'_>,
        conversation: &ConversationId,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let rules = &self.admission.limits.consent;
        if rules.denies_beginning(caller, conversation) {
            // Boxed: otherwise each send would hold the memory of the query.
            Box::pin(self.shards.router.check_begun(conversation, user, deadline)).await??;
        }
        Ok(())
    }

    /// Counts the strangers among `others` against the budget of `user`, if the caller has one.
    ///
    /// # Errors
    /// QUOTA_REACHED when the budget is too small. Nothing is spent then.
    pub(crate) async fn spend_budget(
        &self,
        Actor { caller, user }: Actor<'_>,
        others: &[UserId],
        deadline: Instant,
    ) -> Result<(), Failure> {
        let budget = self.admission.limits.consent.budget(caller);
        let Some(new_contacts_per_day) = budget.filter(|_| !others.is_empty()) else {
            return Ok(());
        };
        let command = SpendBudget {
            user: user.clone(),
            expense: Expense::Contacts(others.to_vec()),
            per_day: new_contacts_per_day.into(),
        };
        self.shards.execute(&command, deadline).await
    }

    /// Checks that a user who creates or joins a group may have one more. The count leaves out this
    /// group, so a retry succeeds even if the first attempt has reached the limit.
    ///
    /// # Errors
    /// QUOTA_REACHED when the user is in too many groups.
    pub(crate) async fn check_group_limit(
        &self,
        Actor { caller, user }: Actor<'_>,
        group: &ConversationId,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let Some(max) = self.admission.limits.consent.groups_max(caller) else {
            return Ok(());
        };
        let query = query::OtherGroups {
            user: user.clone(),
            group: group.clone(),
        };
        let others = self.shards.query(query, deadline).await?;
        if others >= max {
            let actual = u64::from(others) + 1;
            return Err(Failure::quota_reached("groups_max", max.into(), actual));
        }
        Ok(())
    }

    /// Counts a further group for each user, so that concurrent calls see each other. Returns the
    /// users whom the actor may only invite.
    /// Nothing releases a reservation after a failed call: it expires 10 minutes after the user's
    /// last one.
    async fn reserve_memberships(
        &self,
        actor: &UserId,
        users: &[UserId],
        groups_max: u32,
        deadline: Instant,
    ) -> Result<Vec<UserId>, Failure> {
        let reserve = |user: UserId| async move {
            let command = ReserveMembership {
                user,
                actor: actor.clone(),
                groups_max,
            };
            let reply = self.shards.execute(&command, deadline).await?;

            // The reply has one item, which is false if the actor may only invite this user.
            Ok::<_, Failure>(reply.accepted.contains(&false).then_some(command.user))
        };
        let mut full = Vec::new();
        for chunk in users.chunks(RESERVATIONS_CONCURRENT_MAX) {
            let replies = try_join_all(chunk.iter().cloned().map(reserve));
            full.extend(replies.await?.into_iter().flatten());
        }
        Ok(full)
    }

    /// Asks the shards of `users` whether `actor` may add them to a group, and spends the actor's
    /// budget. `is_new` says that the call creates the group. Returns `None` if the caller needs no
    /// consent.
    pub(crate) async fn ask_for_consent(
        &self,
        actor: Actor<'_>,
        (group, is_new): (&ConversationId, bool),
        users: &[UserId],
        deadline: Instant,
    ) -> Result<Option<Consent>, Failure> {
        let Actor { caller, user } = actor;
        if !ConsentRules::apply_to(caller) {
            return Ok(None);
        }

        let ask = |users| {
            let query = query::Admissions {
                actor: user.clone(),
                users,
                default_can_add: self.admission.limits.consent.can_add(caller),
            };
            self.shards.query(query, deadline)
        };

        // The candidates are the users who count against the budget and the limit of groups. The
        // group's shard leaves out members and users who asked to join, and a forbidden call costs
        // nothing. A new group has no shard state to ask, so all users count.
        let has_budget = self.admission.limits.consent.budget(caller).is_some();
        let groups_max = self.admission.limits.consent.groups_max(caller);
        let candidates = if (has_budget || groups_max.is_some()) && !is_new {
            let query = query::Candidates {
                actor: user.clone(),
                conversation: group.clone(),
                users: users.to_vec(),
            };
            self.shards.query(query, deadline).await?
        } else {
            users.to_vec()
        };
        self.spend_budget(actor, &candidates, deadline).await?;

        // All users are asked: a member may leave before the group's shard gets the command.
        let router = &self.shards.router;
        let answers = router
            .ask_shards(users, UserId::slot, deadline, ask)
            .await?;
        let mut consent = Consent {
            credential: credential_of(caller),
            ..Consent::default()
        };
        for (other, admission) in answers.into_iter().flat_map(|(_, answer)| answer) {
            match admission {
                Admission::Add => {}
                Admission::Invite => consent.invite.push(other),
                // This user blocks the actor, who sees an invitation that the user never gets.
                Admission::Withhold => consent.withhold.push(other),
            }
        }

        // A user who is already in too many groups is only invited.
        if let Some(groups_max) = groups_max {
            let mut added = candidates.clone();
            added.retain(|other| consent.admission(other) == Admission::Add);
            let full = self.reserve_memberships(user, &added, groups_max, deadline);
            consent.invite.extend(full.await?);
        }

        let mut invitees = candidates;
        invitees.retain(|invitee| consent.admission(invitee) != Admission::Add);
        // The budget counts each person once, so it does not limit invitations to ever new groups.
        if has_budget && !invitees.is_empty() {
            let command = CountInvitations {
                user: user.clone(),
                group: group.clone(),
                invitees,
            };
            self.shards.execute(&command, deadline).await?;
        }
        Ok(Some(consent))
    }
}
