//! Customer support conversations: the queue, assignment to agents, and ratings.

use anyhow::{Context as _, Result};
use carillon_proto::v1::{self, SupportState, client_frame, server_frame::Frame};
use carillon_tests::rpc;
use tonic::Code;

use crate::fixtures::{Cast, change};

impl Cast {
    /// Creates a team of two.
    async fn team(&self, lead: &str, agent: &str) -> Result<String> {
        let team = self.id("desk");
        let request = v1::CreateConversationRequest {
            conversation_id: team.clone(),
            name: "Help".to_owned(),
            member_ids: vec![agent.to_owned()],
            request_id: "create".to_owned(),
            kind: v1::ConversationKind::SupportTeam.into(),
            ..Default::default()
        };
        let request = rpc::as_user(lead, request);
        self.chat(2)?.create_conversation(request).await?;
        Ok(team)
    }

    async fn customers(&self, agent: &str, team: &str, state: SupportState) -> Result<Vec<String>> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = v1::ListSupportConversationsRequest {
                team_id: team.to_owned(),
                state: state.into(),
                page_size: 1,
                page_token,
            };
            let mut chat = self.chat(1)?;
            let page = chat
                .list_support_conversations(rpc::as_user(agent, request))
                .await?;
            let page = page.into_inner();
            all.extend(
                page.conversations
                    .into_iter()
                    .map(|customer| customer.customer_id),
            );
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(all);
            }
        }
    }

    async fn assign(
        &self,
        actor: &str,
        of: &str,
        agent: &str,
    ) -> Result<v1::SupportStatus, tonic::Status> {
        let request = v1::AssignSupportConversationRequest {
            conversation_id: of.to_owned(),
            agent_id: agent.to_owned(),
        };
        let mut chat = self.chat(2).expect("an address");
        let answer = chat
            .assign_support_conversation(rpc::as_user(actor, request))
            .await?;
        Ok(answer.into_inner().support.unwrap_or_default())
    }
}

#[tokio::test]
async fn support_conversation_is_assigned_closed_and_rated() -> Result<()> {
    let cast = Cast::new().await?;
    let [lead, agent, ann, ben] = ["lead", "agent", "ann", "ben"].map(|name| cast.id(name));
    let team = cast.team(&lead, &agent).await?;
    let mut chat = cast.chat(2)?;

    let of = |customer: &str| format!("support:{team},{customer}");
    for customer in [&ann, &ben] {
        cast.say(customer, &of(customer), "m1", "it does not work")
            .await?;
    }
    let waiting = cast.customers(&agent, &team, SupportState::Waiting).await?;
    assert_eq!(waiting, [ann.clone(), ben.clone()]);
    // The team can read the conversation before an agent answers.
    assert_eq!(cast.history(&agent, &of(&ann)).await?.len(), 1);
    assert!(cast.history(&ben, &of(&ann)).await.is_err());

    assert_eq!(
        cast.assign(&agent, &of(&ann), &agent).await?.state(),
        SupportState::Open
    );
    let taken = cast
        .assign(&ben, &of(&ann), &ben)
        .await
        .expect_err("a customer was assigned as agent");
    assert_eq!(taken.code(), Code::NotFound);
    cast.say(&agent, &of(&ann), "m1", "have you tried it again?")
        .await?;
    // The customer's message, the assignment, and the answer.
    let inbox = cast.inbox(&ann, 3).await?;
    let last = inbox.last().and_then(|entry| entry.message.as_ref());
    assert_eq!(last.context("no message")?.sender_id, agent);

    let request = v1::CloseSupportConversationRequest {
        conversation_id: of(&ann),
    };
    chat.close_support_conversation(rpc::as_user(&agent, request))
        .await?;
    let request = v1::RateSupportConversationRequest {
        conversation_id: of(&ann),
        rating: 4,
        comment: "it works".to_owned(),
    };
    chat.rate_support_conversation(rpc::as_user(&ann, request.clone()))
        .await?;
    let none = v1::RateSupportConversationRequest {
        rating: 6,
        ..request
    };
    let none = chat
        .rate_support_conversation(rpc::as_user(&ann, none))
        .await;
    assert_eq!(none.expect_err("rejected").code(), Code::InvalidArgument);
    let request = v1::GetConversationRequest {
        conversation_id: of(&ann),
        preview: false,
    };
    let conversation = chat.get_conversation(rpc::as_user(&lead, request)).await?;
    let conversation = conversation.into_inner().conversation.context("none")?;
    assert_eq!(conversation.kind(), v1::ConversationKind::Support);
    let support = conversation
        .support
        .context("the conversation has no support status")?;
    assert_eq!((support.state(), support.rating), (SupportState::Closed, 4));

    cast.say(&ann, &of(&ann), "m2", "it stopped again").await?;
    let waiting = cast.customers(&lead, &team, SupportState::Waiting).await?;
    assert_eq!(waiting, [ben, ann]);
    Ok(())
}

#[tokio::test]
async fn removed_agent_gets_no_more_customer_messages() -> Result<()> {
    let cast = Cast::new().await?;
    let [lead, agent, ann] = ["lead", "agent", "ann"].map(|name| cast.id(name));
    let team = cast.team(&lead, &agent).await?;
    let of = format!("support:{team},{ann}");
    cast.say(&ann, &of, "m1", "it does not work").await?;
    cast.assign(&agent, &of, &agent).await?;
    cast.say(&ann, &of, "m2", "are you there?").await?;
    let request = v1::RemoveMembersRequest {
        conversation_id: team.clone(),
        member_ids: vec![agent.clone()],
        ban_seconds: 0,
    };
    let mut chat = cast.chat(1)?;
    chat.remove_members(rpc::as_user(&lead, request)).await?;
    cast.say(&ann, &of, "m3", "hello?").await?;
    let waiting = cast.customers(&lead, &team, SupportState::Waiting).await?;
    assert_eq!(waiting, std::slice::from_ref(&ann));

    // Three messages, the assignment, and its end.
    let inbox = cast.inbox(&ann, 5).await?;
    let seqs: Vec<u64> = inbox.iter().map(|entry| seq_of(entry, &of)).collect();
    assert_eq!(seqs, [1, 2, 3, 4, 5]);
    // The agent's inbox has the team's system messages, and the conversation from the assignment to
    // its end.
    let inbox = cast.inbox(&agent, 5).await?;
    let mut seqs: Vec<u64> = inbox.iter().map(|entry| seq_of(entry, &of)).collect();
    seqs.retain(|seq| *seq > 0);
    assert_eq!(seqs, [2, 3, 4]);
    let last = inbox.iter().rfind(|entry| seq_of(entry, &of) == 4);
    let last = last.and_then(|entry| entry.message.as_ref());
    let system_message = last
        .and_then(change)
        .context("the last entry is no system message")?;
    assert!(
        matches!(system_message, v1::system_message::Change::SupportChanged(now) if now.agent_id.is_empty()),
        "{system_message:?}"
    );
    Ok(())
}

/// Returns the `seq` of an entry's message in this conversation, or 0 if it is in another one.
fn seq_of(entry: &v1::InboxEntry, conversation: &str) -> u64 {
    let message = entry.message.as_ref();
    let message = message.filter(|message| message.conversation_id == conversation);
    message.map_or(0, |message| message.seq)
}

#[tokio::test]
async fn agent_who_watches_a_team_learns_of_its_customers() -> Result<()> {
    let cast = Cast::new().await?;
    let [lead, agent, ann] = ["lead", "agent", "ann"].map(|name| cast.id(name));
    let team = cast.team(&lead, &agent).await?;
    let watch = client_frame::Frame::Watch(v1::Watch {
        support_team_ids: vec![team.clone()],
        ..Default::default()
    });
    let (mut outsider, _) = cast.open(3, &ann, "phone").await?;
    outsider.request(watch.clone()).await?;
    let (mut session, _) = cast.open(3, &agent, "desk").await?;
    session.request(watch).await?;
    let is_change = |frame: &Frame| {
        matches!(frame, Frame::SupportQueueChanged(changed) if changed.team_id == team)
            .then_some(())
    };
    session.expect("the first frame", is_change).await?;
    let conversation = format!("support:{team},{ann}");
    cast.say(&ann, &conversation, "m1", "help").await?;
    session
        .expect("a frame about the message", is_change)
        .await?;
    // The start of the watch explains two frames at most.
    cast.assign(&agent, &conversation, &agent).await?;
    session.expect("a frame about the agent", is_change).await?;

    let heartbeat = client_frame::Frame::Heartbeat(v1::Heartbeat::default());
    outsider.push(heartbeat).await?;
    let is_told = outsider.expect("a HeartbeatAck", |frame| match frame {
        Frame::SupportQueueChanged(_) => Some(true),
        Frame::HeartbeatAck(_) => Some(false),
        _ => None,
    });
    assert!(!is_told.await?, "a customer can watch the team");
    Ok(())
}
