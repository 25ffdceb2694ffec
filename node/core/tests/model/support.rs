//! Support teams and their customers, in the core and in the model.

use carillon_core::apply::EARLIER_PERIODS_MAX;
use carillon_core::command::ChangeSupport;
use carillon_core::records::{ConversationKind, SupportRecord};
use carillon_core::support::{Rating, SupportChange, SupportState};
use carillon_core::text::Text;
use carillon_core::{CommandError, ConversationId, Effects, Reply, Seq, SideEffect, UserId, read};

use crate::model::driver::{Driver, Op, conversation, user};

/// The number of the team. [`CUSTOMERS`] are the numbers of its customers' conversations.
pub const TEAM: u8 = 6;
pub const CUSTOMERS: std::ops::Range<u8> = 7..9;

/// A step of a run with a support team.
#[derive(Clone, Debug)]
pub enum Step {
    Chat(Op),
    Help { actor: u8, customer: u8, what: Help },
}

#[derive(Clone, Debug)]
pub enum Help {
    Assign(Option<u8>),
    Close,
    Rate(u8),
}

/// Returns the kind of a conversation that is created with this id.
pub fn kind(of: &ConversationId) -> ConversationKind {
    if *of == conversation(TEAM) {
        ConversationKind::SupportTeam
    } else {
        ConversationKind::Group
    }
}

impl Driver {
    pub fn step_of_team(&mut self, step: &Step) {
        match step {
            Step::Chat(op) => self.step(op),
            Step::Help {
                actor,
                customer,
                what,
            } => {
                let change = match what {
                    Help::Assign(agent) => SupportChange::Assign(agent.map(user)),
                    Help::Close => SupportChange::Close,
                    Help::Rate(stars) => SupportChange::Rate(Rating {
                        stars: *stars,
                        comment: Text::default(),
                    }),
                };
                self.help(user(*actor), conversation(*customer), change);
            }
        }
    }

    /// Returns the error that a user gets for a message in a support conversation, if any. Only the
    /// customer and the assigned agent may write.
    pub fn expected_request_error(
        &self,
        of: &ConversationId,
        sender: &UserId,
    ) -> Option<CommandError> {
        let (team, customer) = of.support_pair().expect("a support conversation");
        let team = self.chat.conversations.get(&team);
        let known = self.chat.customers.get(of);
        let agent = known.and_then(|known| known.agent.as_ref());
        let is_theirs = customer == *sender || agent == Some(sender);
        if known.is_some() && !is_theirs {
            return Some(CommandError::NotAMember);
        }
        if team.is_none_or(|team| team.members().is_empty()) {
            return Some(CommandError::ConversationNotFound);
        }
        let may = is_theirs && self.chat.reads(of, sender);
        (!may).then_some(CommandError::NotAMember)
    }

    /// Handles an entry in a support conversation whose agent has left the team. The core stores a
    /// system message before it, which unassigns the agent. Returns the effects of the entry alone.
    pub fn take_agent(&mut self, of: &ConversationId, effects: Effects) -> Effects {
        let known = self.chat.customers.get(of);
        let agent = known.and_then(|known| known.agent.as_ref());
        if agent.is_none_or(|agent| self.chat.reads(of, agent)) {
            return effects;
        }
        let Some(SideEffect::StoredAfterSystemMessage {
            conversation,
            seq,
            system_message,
            message,
        }) = effects.side_effect
        else {
            panic!("{agent:?} has left the team, but was not unassigned: {effects:?}");
        };
        let stored = |seq, message| Effects {
            reply: effects.reply.clone(),
            side_effect: Some(SideEffect::Stored {
                conversation: conversation.clone(),
                seq,
                message,
            }),
        };
        let system_message = self.stored(of, &stored(seq.previous(), *system_message));
        self.set_support_state(of, system_message, SupportState::Waiting, None);
        stored(seq, message)
    }

    /// Moves the customer to the waiting queue after a first message, or after a message in a
    /// closed conversation.
    pub fn ask(&mut self, of: &ConversationId, seq: Seq) {
        let Some((_, customer)) = of.support_pair() else {
            return;
        };
        let known = self.chat.customers.get(of);
        let waits = known.is_none_or(|known| known.state == SupportState::Closed);
        let timeline = self.chat.conversation_mut(of);
        if seq == Seq(1) {
            timeline.direct = true;
            timeline.periods = [(customer.clone(), vec![(seq, None)])].into();
        }
        if waits && timeline.entry(seq).sender == customer {
            self.set_support_state(of, seq, SupportState::Waiting, None);
        }
        for (who, _) in read::recipients(&self.view, of, seq) {
            assert!(
                self.chat.reads(of, &who),
                "{who} gets messages of {customer} without access"
            );
        }
    }

    /// Sets the state and the agent from the entry `seq` on. The previous agent leaves the
    /// conversation with this entry, and the new agent joins.
    fn set_support_state(
        &mut self,
        of: &ConversationId,
        seq: Seq,
        state: SupportState,
        agent: Option<UserId>,
    ) {
        let before = self.chat.customers.remove(of);
        let timeline = self.chat.conversation_mut(of);
        let since = timeline.entry(seq).at;
        let (left, rating) = before.map_or((None, None), |before| (before.agent, before.rating));
        timeline.leave(left.as_slice(), seq);
        if let Some(agent) = agent.clone() {
            let periods = timeline.periods.entry(agent).or_default();
            periods.push((seq, None));
        }
        let record = SupportRecord {
            state,
            since,
            agent,
            rating,
        };
        self.chat.customers.insert(of.clone(), record);
    }

    fn help(&mut self, actor: UserId, of: ConversationId, change: SupportChange) {
        let effects = self.apply(ChangeSupport {
            conversation: of.clone(),
            actor: actor.clone(),
            change: change.clone(),
        });
        let Some(known) = self.chat.customers.get(&of).cloned() else {
            let error = CommandError::ConversationNotFound;
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        };
        if let Some(error) = self.expected_support_error(&of, &known, &actor, &change) {
            assert_eq!(effects.reply, Reply::Rejected(error));
            return;
        }
        let (state, agent) = match change {
            SupportChange::Assign(Some(agent)) => (SupportState::Open, Some(agent)),
            SupportChange::Assign(None) => (SupportState::Waiting, None),
            SupportChange::Close => (SupportState::Closed, None),
            SupportChange::Rate(rating) => {
                let known = self
                    .chat
                    .customers
                    .get_mut(&of)
                    .expect("the customer is known");
                known.rating = Some(rating);
                (known.state, known.agent.clone())
            }
        };
        if effects.reply == Reply::Rejected(CommandError::NotDeliveredYet) {
            let agent = agent.expect("the rejected change assigns an agent");
            assert!(self.exceeds_rejoin_limit(&of, &agent));
            return;
        }
        if (state, &agent) == (known.state, &known.agent) {
            assert_eq!(
                effects.side_effect, None,
                "an unchanged state has no side effect"
            );
        } else {
            let seq = self.stored(&of, &effects);
            self.set_support_state(&of, seq, state, agent);
        }
        let now = Box::new(self.chat.customers[&of].clone());
        assert_eq!(effects.reply, Reply::Support(now));
    }

    /// Returns the error of a change by the table in docs/chat/support.md, if any.
    fn expected_support_error(
        &self,
        of: &ConversationId,
        known: &SupportRecord,
        actor: &UserId,
        change: &SupportChange,
    ) -> Option<CommandError> {
        let (team, customer) = of.support_pair().expect("a support conversation");
        let team = &self.chat.conversations[&team];
        if !self.chat.reads(of, actor) {
            return Some(CommandError::NotAMember);
        }
        let (is_customer, is_admin) = (*actor == customer, team.is_admin(actor));
        // An agent who has left the team has no customers.
        let agent = known.agent.clone().filter(|agent| team.is_member(agent));
        let other = agent.filter(|agent| agent != actor);
        let has_them = known.agent.as_ref() == Some(actor);
        match change {
            SupportChange::Assign(agent) => match (other, agent) {
                _ if !team.is_member(actor) => Some(CommandError::InsufficientRole),
                (_, Some(agent)) if *agent == customer => Some(CommandError::InsufficientRole),
                (Some(agent), _) if !is_admin => {
                    Some(CommandError::AssignedToAnotherAgent { agent })
                }
                (_, Some(agent)) if !team.is_member(agent) => Some(CommandError::UserNotAMember),
                _ => None,
            },
            SupportChange::Close => {
                (!is_customer && !is_admin && !has_them).then_some(CommandError::InsufficientRole)
            }
            SupportChange::Rate(_) if !is_customer => Some(CommandError::InsufficientRole),
            SupportChange::Rate(_) => (known.state != SupportState::Closed)
                .then_some(CommandError::SupportConversationOpen),
        }
    }

    /// Returns whether the user has more undelivered membership periods than the core stores.
    fn exceeds_rejoin_limit(&self, of: &ConversationId, who: &UserId) -> bool {
        let delivered = read::outbox_marker(&self.view, of).expect("some entries are undelivered");
        let periods = &self.chat.conversations[of].periods[who];
        let waiting = periods.iter().filter(|(_, left)| *left > Some(delivered));
        waiting.count() > EARLIER_PERIODS_MAX
    }

    /// Checks that the team's queue equals the model's: each customer once, the longest waiting
    /// first.
    pub fn check_queue(&self) {
        let team = conversation(TEAM);
        for state in [
            SupportState::Waiting,
            SupportState::Open,
            SupportState::Closed,
        ] {
            let customers = self.chat.customers.iter();
            let mut expected: Vec<_> = customers
                .filter(|(_, known)| known.state == state)
                .filter_map(|(of, known)| Some((of.support_pair()?.1, known.clone())))
                .collect();
            expected.sort_by_key(|(customer, known)| (known.since, customer.clone()));
            let (mut queue, mut after) = (Vec::new(), None);
            loop {
                let page = read::support_page(&self.view, &team, state, after.as_ref(), 1);
                queue.extend(page.items);
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(queue, expected, "{state:?}");
        }
    }
}
