//! Support conversations: customers wait in a team's queue, an agent accepts the conversation and
//! closes it, and a new message reopens it.
//!
//! A *team* is a group whose members are the agents. It is in the same slot as its support
//! conversations, so these commands read it directly. The *head* is a conversation's record with
//! its last entry, rules and number of members.
//!
//! Invariants: the customer is always a member of the conversation, and the agent is one while they
//! handle it; the team's queue contains each conversation once, under its state and the time since
//! when it has this state. An agent who has left the team can no longer act here, and is removed
//! before the next message or change of a message.

use crate::apply::{Apply, ApplyContext, EARLIER_PERIODS_MAX};
use crate::command::ChangeSupport;
use crate::erasure::apply::text_authors;
use crate::error::CommandError;
use crate::groups::apply::members::{remove_departed, undelivered_periods};
use crate::groups::settings::Role;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::notifications::apply::jobs;
use crate::read::members_all;
use crate::records::{
    ConversationHead, ConversationInfo, ConversationKind, MemberRecord, MessageRecord,
    SupportRecord,
};
use crate::support::access::role;
use crate::support::{SupportChange, SupportState};
use crate::timeline::apply::entries::{append, delivered_through};
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::view::View;

/// Updates the support state after a message. `is_new` is true for the first one.
pub(crate) fn written(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    (sender, seq, at): (&UserId, Seq, TimestampMs),
    is_new: bool,
) {
    let Some((team, customer)) = conversation.support_pair() else {
        return;
    };
    let keys = ConversationKeys::new(conversation);
    // The conversation takes its name from the team. So it also records who wrote that name, for
    // the erasure of that user.
    if is_new {
        text_authors::copy_author_of_name(view, cx, &team, &keys);
        let team = ConversationKeys::new(&team).info().get(view);
        let info = ConversationInfo {
            name: team.map(|team| team.name).unwrap_or_default(),
            creator: Some(customer.clone()),
            ..ConversationInfo::new(ConversationKind::Support, at)
        };
        cx.save(view, &keys.info(), &info);
        let member = MemberRecord::joined(Role::Member, Seq(1));
        cx.save(view, &keys.members().key(&customer), &member);
    }

    // The customer's first message, and their first after a close, puts them into the team's queue.
    let known = keys.support().get(view);
    let is_closed = |record: &SupportRecord| record.state == SupportState::Closed;
    if *sender == customer && known.as_ref().is_none_or(is_closed) {
        let record = SupportRecord {
            state: SupportState::Waiting,
            since: at,
            agent: None,
            rating: known.as_ref().and_then(|known| known.rating.clone()),
        };
        save(view, cx, conversation, known.as_ref(), &record);
        jobs::announce_waiting(view, cx, conversation, seq);
    }
}

/// Stores the support state, and updates the team's queue.
fn save(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    before: Option<&SupportRecord>,
    record: &SupportRecord,
) {
    let Some((team, customer)) = conversation.support_pair() else {
        return;
    };
    let queued = |record: &SupportRecord| {
        let queue = ConversationKeys::new(&team).queue(record.state);
        queue.key((record.since, customer.clone()))
    };
    if let Some(before) = before {
        view.delete(&queued(before));
    }
    view.put(&queued(record), b"");
    let keys = ConversationKeys::new(conversation);
    cx.save(view, &keys.support(), record);
}

impl Apply for ChangeSupport {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Box<SupportRecord>, CommandError> {
        let ChangeSupport {
            conversation,
            actor,
            change,
        } = self;
        let keys = ConversationKeys::new(&conversation);
        let pair = conversation.support_pair();
        let (team, customer) = pair.ok_or(CommandError::ConversationNotFound)?;
        let before = keys.support().get(view);
        let before = before.ok_or(CommandError::ConversationNotFound)?;

        let team_role = role(view, &team, &actor);
        let is_customer = actor == customer;
        if !is_customer && team_role.is_none() {
            return Err(CommandError::NotAMember);
        }
        let is_admin = team_role.is_some_and(|role| role != Role::Member);
        let is_agent = before.agent.as_ref() == Some(&actor);

        let mut record = before.clone();
        match change {
            // `None` returns the customer to the queue.
            SupportChange::Assign(agent) => {
                if team_role.is_none() || agent.as_ref() == Some(&customer) {
                    return Err(CommandError::InsufficientRole);
                }
                // Only an admin takes a customer from another agent, unless that one has left the team.
                if let Some(agent) = before.agent.clone()
                    && !is_agent
                    && role(view, &team, &agent).is_some()
                    && !is_admin
                {
                    return Err(CommandError::AssignedToAnotherAgent { agent });
                }
                if let Some(agent) = &agent
                    && role(view, &team, agent).is_none()
                {
                    return Err(CommandError::UserNotAMember);
                }
                record.state = match agent {
                    Some(_) => SupportState::Open,
                    None => SupportState::Waiting,
                };
                record.agent = agent;
            }
            SupportChange::Close if is_customer || is_agent || is_admin => {
                record.state = SupportState::Closed;
                record.agent = None;
            }
            SupportChange::Close => return Err(CommandError::InsufficientRole),
            SupportChange::Rate(_) if !is_customer => return Err(CommandError::InsufficientRole),
            SupportChange::Rate(_) if before.state != SupportState::Closed => {
                return Err(CommandError::SupportConversationOpen);
            }
            SupportChange::Rate(rating) => {
                // A rating replaces the earlier one. It appends no system message, and keeps the
                // place in the queue.
                record.rating = Some(rating);
                save(view, cx, &conversation, Some(&before), &record);
                return Ok(Box::new(record));
            }
        }
        // A repeated change appends no second system message.
        if (record.state, &record.agent) == (before.state, &before.agent) {
            return Ok(Box::new(record));
        }

        let writer = Writer::managing(view, cx, &conversation, &actor)?;
        change_state(view, cx, conversation, &writer, &before, &mut record)?;
        Ok(Box::new(record))
    }
}

/// Stores a new state or agent with its system message, and reports that entry.
fn change_state(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    writer: &Writer,
    before: &SupportRecord,
    record: &mut SupportRecord,
) -> Result<(), CommandError> {
    let keys = ConversationKeys::new(&conversation);
    let mut head = keys.head().get(view).unwrap_or_default();
    let agent = record.agent.as_ref();
    let new_agent = agent.map(|agent| arriving(view, &keys, &head, agent));
    let new_agent = new_agent.transpose()?;

    let (id, records) = (&conversation, (before, record));
    let message = append_support_change(view, cx, id, &mut head, writer, records, new_agent);
    cx.save(view, &keys.head(), &head);
    cx.report_stored(conversation, head.last_seq, message);
    Ok(())
}

/// The member record of an agent who joins the conversation with the next entry. A returning agent
/// must still get the undelivered entries of earlier memberships. If there are too many of these,
/// the caller retries after the delivery.
fn arriving(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    agent: &UserId,
) -> Result<MemberRecord, CommandError> {
    let mut member = MemberRecord::joined(Role::Member, head.last_seq.next());
    if let Some(before) = keys.members().get(view, agent) {
        member.earlier = undelivered_periods(&before, delivered_through(view, keys, head));
    }
    if member.earlier.len() > EARLIER_PERIODS_MAX {
        Err(CommandError::NotDeliveredYet)
    } else {
        Ok(member)
    }
}

/// Stores the new support state and appends the system message about it. With this system message,
/// the previous agent leaves the conversation and `new_agent` joins it. The caller saves `head`.
fn append_support_change(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    head: &mut ConversationHead,
    writer: &Writer,
    (before, record): (&SupportRecord, &mut SupportRecord),
    new_agent: Option<MemberRecord>,
) -> MessageRecord {
    let keys = ConversationKeys::new(conversation);
    let delivered = delivered_through(view, &keys, head);
    // Delete the records of former agents who have got all their entries.
    remove_departed(view, &keys, delivered, &members_all(view, conversation));
    let entry = writer
        .entry(|actor| system_message::support_changed(actor, record.state, record.agent.as_ref()));
    let message = append(view, cx, &keys, head, entry);

    if let Some(agent) = &before.agent
        && let Some(mut member) = keys.members().get(view, agent)
    {
        member.leave(head.last_seq);
        cx.save(view, &keys.members().key(agent), &member);
    }
    if let (Some(agent), Some(member)) = (&record.agent, new_agent) {
        cx.save(view, &keys.members().key(agent), &member);
    }
    // The members are the customer and at most one agent.
    head.member_count = 1 + u32::from(record.agent.is_some());

    record.since = message.at;
    save(view, cx, conversation, Some(before), record);
    // Notify the team of a waiting customer, or end that notification.
    if record.state == SupportState::Waiting {
        jobs::announce_waiting(view, cx, conversation, head.last_seq);
    } else if before.state == SupportState::Waiting {
        jobs::announce_removal(view, cx, conversation, (head.last_seq, head.last_seq));
    }
    message
}

/// Runs before each entry with content: if the agent has left the team, removes them from the
/// conversation and returns the customer to the queue. The agent gets no entry after the system
/// message about that. The caller saves `head`.
pub(crate) fn remove_departed_agent(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    head: &mut ConversationHead,
) {
    let Some((team, _)) = conversation.support_pair() else {
        return;
    };
    let keys = ConversationKeys::new(conversation);
    let Some(before) = keys.support().get(view) else {
        return;
    };
    let agent = before.agent.clone();
    let Some(agent) = agent.filter(|agent| role(view, &team, agent).is_none()) else {
        return;
    };
    let mut record = SupportRecord {
        state: SupportState::Waiting,
        agent: None,
        ..before.clone()
    };
    let (writer, records) = (Writer::harmless(&agent), (&before, &mut record));
    let message = append_support_change(view, cx, conversation, head, &writer, records, None);
    cx.report_stored(conversation.clone(), head.last_seq, message);
}
