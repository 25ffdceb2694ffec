//! A group whose members send, react and read with unary calls, through each node in turn.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Context;
use carillon_proto::v1;
use carillon_proto::v1::chat_client::ChatClient;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::population::{Population, channel, request_as};

/// The reactions that members use.
pub const REACTIONS: [&str; 8] = ["👍", "👎", "😂", "😮", "😢", "🎉", "🔥", "👀"];
const CALL_LIMIT: Duration = Duration::from_secs(30);
const RETRY_WAIT: Duration = Duration::from_millis(50);

pub struct Group {
    pub id: String,
    pub members: Vec<String>,
    channels: Vec<Channel>,
    calls: Cell<usize>,
    retries: Cell<u64>,
}

impl Group {
    /// Creates the group. An existing one does not change.
    pub async fn create(id: String, members: usize, endpoints: &[String]) -> anyhow::Result<Self> {
        let population = Population::together(members, &id);
        population.create_groups(endpoints).await?;
        let channels = endpoints.iter().map(|endpoint| channel(endpoint));
        Ok(Self {
            id,
            members: population.users,
            channels: channels.collect::<anyhow::Result<_>>()?,
            calls: Cell::new(0),
            retries: Cell::new(0),
        })
    }

    /// Returns the number of attempts that nodes have rejected because of their load.
    pub fn retries(&self) -> u64 {
        self.retries.get()
    }

    /// Sends a text as the first member, and returns its seq. Each text is stored only once.
    pub async fn send(&self, text: &str) -> anyhow::Result<u64> {
        let message = v1::SendMessageRequest {
            conversation_id: self.id.clone(),
            client_message_id: text.to_owned(),
            content: Some(v1::Content::plain(text)),
            ..Default::default()
        };
        let sent = self.call(0, message, async |chat, call| chat.send_message(call).await);
        Ok(sent.await.context("cannot send a message")?.seq)
    }

    /// Adds a reaction. Each `number` below `members × REACTIONS.len()` names another pair of a
    /// member and a reaction.
    pub async fn add_reaction(&self, seq: u64, number: usize) -> anyhow::Result<()> {
        let (member, reaction) = self.pair(number);
        let message = v1::AddReactionRequest {
            conversation_id: self.id.clone(),
            seq,
            reaction,
        };
        let added = self.call(member, message, async |chat, call| {
            chat.add_reaction(call).await
        });
        added.await.map(drop).context("cannot add a reaction")
    }

    /// Deletes the reaction that [`Group::add_reaction`] has added.
    pub async fn delete_reaction(&self, seq: u64, number: usize) -> anyhow::Result<()> {
        let (member, reaction) = self.pair(number);
        let message = v1::DeleteReactionRequest {
            conversation_id: self.id.clone(),
            seq,
            reaction,
            user_id: String::new(),
        };
        let deleted = self.call(member, message, async |chat, call| {
            chat.delete_reaction(call).await
        });
        deleted.await.map(drop).context("cannot delete a reaction")
    }

    /// Lists messages as the first member.
    pub async fn list(
        &self,
        request: v1::ListMessagesRequest,
    ) -> anyhow::Result<v1::ListMessagesResponse> {
        let message = v1::ListMessagesRequest {
            conversation_id: self.id.clone(),
            ..request
        };
        let page = self.call(0, message, async |chat, call| {
            chat.list_messages(call).await
        });
        page.await.context("cannot list messages")
    }

    /// Returns the index of the member, and the reaction, that `number` names.
    fn pair(&self, number: usize) -> (usize, String) {
        let reaction = REACTIONS[number % REACTIONS.len()].to_owned();
        (number / REACTIONS.len() % self.members.len(), reaction)
    }

    /// Makes a call as a member at the next node. It retries while nodes are unavailable or overloaded.
    async fn call<Q: Clone, A>(
        &self,
        member: usize,
        message: Q,
        call: impl AsyncFn(&mut ChatClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> anyhow::Result<A> {
        let deadline = Instant::now() + CALL_LIMIT;
        loop {
            let number = self.calls.replace(self.calls.get() + 1);
            let mut chat = ChatClient::new(self.channels[number % self.channels.len()].clone());
            let mut request = request_as(&self.members[member], message.clone())?;
            request.set_timeout(CALL_LIMIT);
            let status = match call(&mut chat, request).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => status,
            };
            let is_load = matches!(status.code(), Code::Unavailable | Code::ResourceExhausted);
            if !is_load || Instant::now() >= deadline {
                return Err(status).with_context(|| format!("a call about {} failed", self.id));
            }
            self.retries.set(self.retries.get() + 1);
            sleep(RETRY_WAIT).await;
        }
    }
}
