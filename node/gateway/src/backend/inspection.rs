//! `InspectUser`, `InspectConversation` and `ExplainDelivery`. They only run queries, and act as no
//! user, so they move no read position and no presence.
//!
//! Support staff use them to learn why a user has not got a message. An explanation is a list of
//! steps, one for each stage of a delivery. `InspectUser` and `ExplainDelivery` must also work
//! during an outage, so they describe an unreachable shard instead of failing.

use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_api::pages::INSPECTED_MEMBERS;
use carillon_clock::now;
use carillon_core::contacts::consent::Who;
use carillon_core::explanation::{
    Cause, Explanation, MessageKey, Outcome, Question, SendAttempt, Stage, Step,
};
use carillon_core::{ClientMessageId, ConversationId, DeviceId, Seq, Slot, TimestampMs, UserId};
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use carillon_proto::v1::{self, recent_error::Kind, user::Restriction};
use carillon_routing::query::{self, UserDevices};
use tokio::time::Instant;

use crate::backend::Call;
use crate::live::presence::presence;
use crate::shards::read_positions;

/// Maximum time that a shard has for an answer. After it, the response says that the shard is
/// unreachable.
const SHARD_WAIT_MAX: Duration = Duration::from_secs(2);

/// Whether a query has failed because its shard did not answer.
fn is_unreachable(failure: &Failure) -> bool {
    matches!(failure.reason, Reason::Timeout | Reason::NoLeader)
}

impl Call {
    /// The deadline of the next query. It leaves time for further ones, and for the response.
    fn query_deadline(&self) -> Instant {
        let now = Instant::now();
        now + SHARD_WAIT_MAX.min(self.deadline.saturating_duration_since(now) / 2)
    }

    /// The shard of a slot and its leader. The node id is 0 if no leader is known, or its node is
    /// down.
    fn location(&self, slot: Slot) -> v1::ShardLocation {
        let cluster = &self.gateway.cluster;
        let shard = cluster.shard_of(slot);
        let leader = cluster.leader(shard).map(|route| route.node);
        let leader = leader.filter(|node| *node == cluster.me() || cluster.is_up(*node));
        v1::ShardLocation {
            slot: slot.0.into(),
            shard_id: shard.0,
            leader_node_id: leader.map_or(0, |node| node.0),
        }
    }

    /// The sentence about the unreachable shard of a user or a conversation.
    fn unreachable_text(&self, slot: Slot, id: &str) -> String {
        let location = self.location(slot);
        let state = match location.leader_node_id {
            0 => "has no leader".to_owned(),
            node => format!("does not answer on node {node}"),
        };
        let shard = location.shard_id;
        format!("Shard {shard}, which has the data of {id}, {state}; run `carillon admin status`.")
    }

    /// The devices of a user, as the user sees them.
    async fn own_devices(&self, user: &UserId) -> Result<UserDevices, Failure> {
        let users = std::slice::from_ref(user);
        let mut known = self
            .gateway
            .live
            .devices(user, users, self.query_deadline())
            .await?;
        Ok(known.pop().unwrap_or_default())
    }

    pub(super) async fn inspect_user(
        &self,
        request: v1::InspectUserRequest,
    ) -> Result<v1::InspectUserResponse, Failure> {
        let user = UserId::parse(request.user_id)?;
        let mut response = match self.read_user(&user).await {
            Err(failure) if is_unreachable(&failure) => v1::InspectUserResponse {
                summary: self.unreachable_text(user.slot(), user.as_str()),
                ..Default::default()
            },
            read => read?,
        };
        response.location = Some(self.location(user.slot()));
        Ok(response)
    }

    async fn read_user(&self, user: &UserId) -> Result<v1::InspectUserResponse, Failure> {
        let shards = &self.gateway.shards;
        let known = self.own_devices(user).await?;

        // The messages of large groups are in no inbox. So the badge, the user's unread count,
        // needs a summary from each group's shard.
        let query = query::LargeGroups { user: user.clone() };
        let refs = read_positions(&shards.query(query, self.query_deadline()).await?)?;
        let (summaries, caveat) = match shards
            .large_group_summaries(user, &refs, self.query_deadline())
            .await
        {
            Err(failure) if is_unreachable(&failure) => (
                Default::default(),
                "; the badge lacks large groups, because a shard does not answer",
            ),
            summaries => (summaries?, ""),
        };

        let query = query::InspectUser {
            user: user.clone(),
            now: now(),
            summaries,
        };
        let mut response = *shards.query(query, self.query_deadline()).await?;

        // The devices from `own_devices` also say whether each is online, and on which node.
        for inspected in &mut response.devices {
            let id = inspected.device.as_ref().map(|device| &device.device_id);
            let mut all = known.devices.iter();
            if let Some((device, node)) = all.find(|(device, _)| Some(&device.device_id) == id) {
                inspected.node_id = if device.online { node.0 } else { 0 };
                inspected.device = Some(device.clone());
            }
        }
        response.presence = Some(presence(known));

        let account = response.user.clone().unwrap_or_default();
        let access = match account.restriction {
            Some(Restriction::Ban(_)) => "is banned, and cannot connect",
            Some(Restriction::DeletedAtMs(_)) => "is deleted, and cannot connect",
            None if account.tokens_revoked_before_ms != 0 => {
                "can connect, but only with a token from after the revocation"
            }
            None if response.devices.is_empty() && response.inbox_head == 0 => {
                "can connect with a valid token, but has no device and an empty inbox; check the id"
            }
            None => "can connect with a valid token",
        };
        response.summary = format!("The user {user} {access}{caveat}.");
        Ok(response)
    }

    pub(super) async fn inspect_conversation(
        &self,
        request: v1::InspectConversationRequest,
    ) -> Result<v1::InspectConversationResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let slot = conversation.slot();
        let page = INSPECTED_MEMBERS.page(request.page_size, &request.page_token)?;
        let query = query::InspectConversation { conversation, page };
        let mut response = *self.gateway.query(query, self.deadline).await?;
        response.location = Some(self.location(slot));
        Ok(response)
    }

    pub(super) async fn explain_delivery(
        &self,
        mut request: v1::ExplainDeliveryRequest,
    ) -> Result<v1::ExplainDeliveryResponse, Failure> {
        if request.seq == 0 && request.sender_id.is_empty() && request.client_message_id.is_empty()
        {
            self.default_to_newest_send(&mut request).await?;
        }
        let question = self.parse_question(request).await?;
        let (conversation, user) = (&question.conversation, &question.user);

        // The conversation's shard explains the first stages, and the user's shard the rest.
        let query = query::ExplainInConversation {
            question: question.clone(),
        };
        let mut explanation = Explanation::default();
        let answer = self.gateway.query(query, self.query_deadline());
        let asked = (Stage::Stored, conversation.slot(), conversation.as_str());
        self.continue_with(&mut explanation, answer.await, asked)?;
        if explanation.continues() {
            let answer = self.ask_user_shard(&question, &explanation).await;
            let asked = (Stage::Inbox, user.slot(), user.as_str());
            self.continue_with(&mut explanation, answer, asked)?;
        }

        // The explanation of a post ends in the author's shard, because readers fetch posts from
        // the timeline. That shard lacks the reader's account, so this node adds the step about a
        // ban.
        if conversation.is_posts()
            && let Some(last) = explanation.steps.last()
            && last.cause == Some(Cause::TimelineOnly)
            && self.is_restricted(user).await
        {
            let text = format!("No device can connect, because {user} is banned or deleted.");
            let mut banned = Step::new(Stage::Device, Outcome::No, Some(Cause::Restricted), text);
            banned.from_current_settings = true;
            explanation.steps.push(banned);
        }

        // The `seq` 0 means that the shard has found no such message. If the shard has answered, a
        // node may still know why the send has failed.
        if let MessageKey::Send(send) = &question.message
            && let Some(first) = explanation.steps.first_mut()
            && explanation.seq == Seq(0)
            && first.cause != Some(Cause::ShardUnavailable)
            && let Some(failed) = self.failed_send(conversation, send).await
            // `first.at` is the time through which the shard has pruned the ids of sends, if it
            // has. After an older failure, a retry may have been stored, and its id pruned.
            && failed.at > first.at
        {
            *first = failed;
        }

        let summary = explanation.summary().map(step).unwrap_or_default();
        Ok(v1::ExplainDeliveryResponse {
            summary: summary.text,
            cause: summary.cause,
            steps: explanation.steps.iter().map(step).collect(),
            seq: explanation.seq.0,
            conversation_location: Some(self.location(conversation.slot())),
            user_location: Some(self.location(user.slot())),
        })
    }

    /// Completes a request that names no message. It gets the conversation's last entry, or another
    /// user's send that has failed since.
    async fn default_to_newest_send(
        &self,
        request: &mut v1::ExplainDeliveryRequest,
    ) -> Result<(), Failure> {
        let conversation = ConversationId::parse(request.conversation_id.clone())?;
        let stored = self.inspect_conversation(v1::InspectConversationRequest {
            conversation_id: request.conversation_id.clone(),
            page_size: 1,
            page_token: String::new(),
        });
        let (stored, failed) = tokio::join!(stored, self.failed_sends(&conversation, ""));
        // A rejected first message leaves no conversation.
        let stored_at_ms = stored.as_ref().map_or(0, |stored| stored.last_entry_at_ms);

        // The failure must not be older than the last entry. It must also be another user's, and
        // have both ids by which a request names a send.
        let failed = failed.into_iter().find(|error| {
            error.occurred_at_ms >= stored_at_ms
                && error.user_id != request.user_id
                && !(error.user_id.is_empty() || error.client_message_id.is_empty())
        });
        match failed {
            Some(error) => {
                request.sender_id = error.user_id;
                request.client_message_id = error.client_message_id;
            }
            // `parse_question` takes the `seq` 0 for a request without a message, and rejects it.
            None => request.seq = stored?.conversation.unwrap_or_default().last_seq.max(1),
        }
        Ok(())
    }

    /// The failed sends among the recent errors, newest first. An empty `sender` means all users.
    async fn failed_sends(
        &self,
        conversation: &ConversationId,
        sender: &str,
    ) -> Vec<v1::RecentError> {
        let request = v1::ListRecentErrorsRequest {
            user_id: sender.to_owned(),
            conversation_id: conversation.as_str().to_owned(),
            kind: Kind::Send.into(),
            page_size: PAGE_ENTRIES_MAX,
        };
        self.recent_errors(&request, self.query_deadline())
            .await
            .errors
    }

    /// The last failure of a send, if a node still has it among its recent errors.
    async fn failed_send(&self, conversation: &ConversationId, send: &SendAttempt) -> Option<Step> {
        let (sender, id) = (&send.sender, &send.id);
        let errors = self.failed_sends(conversation, sender.as_str()).await;
        let mut errors = errors.into_iter();
        let error = errors.find(|error| error.client_message_id == id.as_str())?;
        let text = format!(
            "The message {id} of {sender} is not in {conversation}: its send has failed with {}.",
            error.reason
        );
        let mut step = Step::new(Stage::Stored, Outcome::No, Some(Cause::Rejected), text);
        step.at = TimestampMs(error.occurred_at_ms);
        Some(step)
    }

    /// Parses a request. For a message that is named by its send, also reads from other shards what
    /// could have rejected that send.
    async fn parse_question(
        &self,
        request: v1::ExplainDeliveryRequest,
    ) -> Result<Question, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let user = UserId::parse(request.user_id)?;
        let (sender, id) = (request.sender_id, request.client_message_id);
        let message = match (request.seq, sender.is_empty(), id.is_empty()) {
            (1.., true, true) => MessageKey::Seq(Seq(request.seq)),
            (0, false, false) => {
                let (sender, id) = (UserId::parse(sender)?, ClientMessageId::parse(id)?);
                let (is_restricted, can_message) = tokio::join!(
                    self.is_restricted(&sender),
                    self.can_message(&conversation, &sender)
                );
                MessageKey::Send(SendAttempt {
                    sender,
                    id,
                    is_restricted,
                    can_message,
                })
            }
            _ => {
                let message = "the request does not name one message; give either seq, or \
                               sender_id and client_message_id";
                return Err(Failure::new(Reason::InvalidRequest, message));
            }
        };
        Ok(Question {
            conversation,
            user,
            message,
            now: now(),
        })
    }

    /// Whether a user is known to be banned or deleted.
    async fn is_restricted(&self, user: &UserId) -> bool {
        let users = std::slice::from_ref(user);
        let found = self
            .gateway
            .accounts
            .users(users, self.query_deadline())
            .await;
        found.is_ok_and(|users| users.iter().any(|user| user.restriction.is_some()))
    }

    /// Who may send a first message to the sender's partner in a direct conversation. `None` for
    /// other conversations, and if the partner's shard does not answer.
    async fn can_message(&self, conversation: &ConversationId, sender: &UserId) -> Option<Who> {
        let (first, second) = conversation.direct_pair()?;
        let user = if first == *sender { second } else { first };
        let settings = self
            .gateway
            .query(query::Settings { user }, self.query_deadline())
            .await;
        let default = self.gateway.limits.consent.can_message;
        Some(settings.ok()?.can_message.unwrap_or(default))
    }

    /// Lets the recipient's shard continue `begun`, the steps from the conversation's shard.
    async fn ask_user_shard(
        &self,
        question: &Question,
        begun: &Explanation,
    ) -> Result<Explanation, Failure> {
        let known = self.own_devices(&question.user).await?.devices;
        let online = known.into_iter().filter(|(device, _)| device.online);
        let query = query::ExplainForUser {
            question: question.clone(),
            begun: begun.clone(),
            online: online
                .flat_map(|(device, _)| DeviceId::parse(device.device_id))
                .collect(),
        };
        self.gateway.query(query, self.query_deadline()).await
    }

    /// Continues an explanation with a shard's answer, or with the reason why there is none. The
    /// answer has the earlier steps, too. The tuple names the stage that the shard would have
    /// explained first, and the user or conversation that was asked for.
    fn continue_with(
        &self,
        explanation: &mut Explanation,
        answer: Result<Explanation, Failure>,
        (stage, slot, id): (Stage, Slot, &str),
    ) -> Result<(), Failure> {
        let (cause, text) = match answer {
            Ok(answer) => {
                *explanation = answer;
                return Ok(());
            }
            Err(failure) if is_unreachable(&failure) => {
                (Cause::ShardUnavailable, self.unreachable_text(slot, id))
            }
            Err(Failure {
                reason: Reason::ColdTierUnavailable | Reason::SegmentLost,
                ..
            }) => {
                let text = "The message is in the cold tier, which cannot be read.";
                (Cause::NoRecord, text.to_owned())
            }
            Err(failure) => return Err(failure),
        };
        explanation.steps.push(Step::unknown(stage, cause, text));
        Ok(())
    }
}

/// Converts a step. The enums of the core have the numbers of the protocol.
fn step(step: &Step) -> v1::DeliveryStep {
    let device = step.device.as_ref();
    v1::DeliveryStep {
        stage: step.stage as i32,
        outcome: step.outcome as i32,
        cause: step.cause.map_or(0, |cause| cause as i32),
        text: step.text.clone(),
        from_current_settings: step.from_current_settings,
        device_id: device.map_or_else(String::new, ToString::to_string),
        at_ms: step.at.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_have_the_numbers_of_the_protocol() {
        use Cause::*;
        for cause in [
            ShardUnavailable,
            NotStored,
            Rejected,
            NoRecord,
            Deleted,
            Hidden,
            Blocked,
            NotAMember,
            JoinedLater,
            TimelineOnly,
            InOutbox,
            Restricted,
            Offline,
            NotAcknowledged,
            Muted,
            NoPushTarget,
            PushFailed,
        ] {
            let wire = step(&Step::unknown(Stage::Read, cause, String::new()));
            assert_eq!(format!("{:?}", wire.cause()), format!("{cause:?}"));
            assert_eq!(wire.stage(), v1::delivery_step::Stage::Read);
            assert_eq!(wire.outcome(), v1::delivery_step::Outcome::Unknown);
        }
    }
}
