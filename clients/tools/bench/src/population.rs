//! The users of a benchmark and their conversations.
//!
//! The population depends only on its parameters, so a second run on the same cluster finds the
//! existing groups.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use carillon_proto::limits::MEMBERS_CHANGED_MAX;
use carillon_proto::v1;
use carillon_proto::v1::chat_client::ChatClient;
use futures_util::stream::{StreamExt, TryStreamExt};
use rand::rngs::StdRng;
use rand::seq::index;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request};

/// Number of groups to create concurrently.
const CREATING_MAX: usize = 32;
/// Timeout of the creation of a group.
const CREATE_LIMIT: Duration = Duration::from_secs(10);
/// Timeout of a send, and the time for which a rejected one is repeated.
const SEND_LIMIT: Duration = Duration::from_secs(10);
/// Timeout until all users have entered a room, and the interval between two queries.
const GATHER_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The peers of each user in direct conversations: the users at these distances.
const PEER_OFFSETS: [usize; 4] = [1, 17, 257, 1031];

/// A conversation of any kind, and the indices of its members.
pub struct Room {
    pub id: Bytes,
    pub members: Vec<usize>,
}

/// The users of a benchmark, and the conversations that they send to.
pub struct Population {
    pub users: Vec<String>,
    pub rooms: Vec<Room>,
    /// Number of additional members of each group who are offline.
    pub offline_members: usize,
    /// Number of deliveries of each message: all online members, including the sender's own device.
    pub deliveries_per_send: u64,
}

impl Population {
    /// Creates groups of `members` random users each; `members` ≤ `users`.
    pub fn groups(users: usize, groups: usize, members: usize, offline_members: usize) -> Self {
        let rooms = (0..groups).map(|group| {
            let mut rng = StdRng::seed_from_u64(group as u64);
            Room {
                id: Bytes::from(format!(
                    "bench-{users}u-{members}m-{offline_members}o-{group}"
                )),
                members: index::sample(&mut rng, users, members).into_vec(),
            }
        });
        Self {
            rooms: rooms.collect(),
            offline_members,
            users: names(users),
            deliveries_per_send: members as u64,
        }
    }

    /// Creates direct conversations of each user with some others. Needs at least 2 users.
    pub fn direct(users: usize) -> Self {
        let names = names(users);
        let pairs = (0..users).flat_map(|user| {
            let peers = PEER_OFFSETS.map(|offset| (user + offset) % users);
            peers.map(|peer| (user, peer))
        });
        let rooms = pairs
            .filter(|(user, peer)| user != peer)
            .map(|(user, peer)| Room {
                id: direct(&names[user], &names[peer]),
                members: vec![user, peer],
            })
            .collect();
        Self {
            users: names,
            rooms,
            offline_members: 0,
            deliveries_per_send: 2,
        }
    }

    /// Creates one conversation for all users: a live room, or a broadcast.
    pub fn together(users: usize, id: &str) -> Self {
        Self {
            users: names(users),
            rooms: vec![Room {
                id: Bytes::copy_from_slice(id.as_bytes()),
                members: (0..users).collect(),
            }],
            offline_members: 0,
            deliveries_per_send: users as u64,
        }
    }

    /// Waits until all users are in the common conversation.
    pub async fn wait_until_all_present(&self, endpoint: &str) -> anyhow::Result<()> {
        let id = String::from_utf8_lossy(&self.rooms[0].id).into_owned();
        let deadline = Instant::now() + GATHER_LIMIT;
        let mut chat = ChatClient::new(channel(endpoint)?);
        loop {
            let request = v1::GetConversationRequest {
                conversation_id: id.clone(),
                preview: false,
            };
            let answer = chat.get_conversation(request_as(&self.users[0], request)?);
            let present = answer.await?.into_inner().conversation;
            let present = present.map_or(0, |room| room.participant_count as usize);
            if present >= self.users.len() {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "timeout: only {present} users are in {id}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Creates the live room, or sends the first message of the broadcast.
    pub async fn open(&self, endpoint: &str, is_room: bool) -> anyhow::Result<()> {
        let id = String::from_utf8_lossy(&self.rooms[0].id).into_owned();
        let mut chat = ChatClient::new(channel(endpoint)?);
        if is_room {
            let request = v1::CreateConversationRequest {
                conversation_id: id.clone(),
                request_id: id.clone(),
                kind: v1::ConversationKind::Room.into(),
                ..Default::default()
            };
            let created = chat.create_conversation(request_as(&self.users[0], request)?);
            created
                .await
                .with_context(|| format!("cannot create {id}"))?;
            return Ok(());
        }
        let body = "welcome".to_owned();
        let request = v1::SendMessageRequest {
            conversation_id: id.clone(),
            client_message_id: "bench".to_owned(),
            content: Some(v1::Content::plain(body)),
            ..Default::default()
        };
        let sent = chat
            .send_message(request_as(&self.users[0], request)?)
            .await;
        sent.with_context(|| format!("cannot send to {id}"))?;
        Ok(())
    }

    /// Returns a random member of a random conversation, and the conversation's ID.
    pub fn pick(&self, rng: &mut StdRng) -> (usize, Bytes) {
        let room = &self.rooms[rng.random_range(0..self.rooms.len())];
        let sender = room.members[rng.random_range(0..room.members.len())];
        (sender, room.id.clone())
    }

    /// Creates the groups. Existing ones do not change.
    pub async fn create_groups(&self, endpoints: &[String]) -> anyhow::Result<()> {
        let channels = endpoints
            .iter()
            .map(|endpoint| channel(endpoint))
            .collect::<anyhow::Result<Vec<_>>>()?;
        futures_util::stream::iter(self.rooms.iter().enumerate())
            .map(|(n, room)| self.create(channels[n % channels.len()].clone(), room))
            .buffer_unordered(CREATING_MAX)
            .try_collect()
            .await
    }
}

impl Population {
    /// Creates a group with as many members as one call allows, and adds the rest in further calls.
    async fn create(&self, channel: Channel, room: &Room) -> anyhow::Result<()> {
        let present = room.members.iter().map(|user| self.users[*user].clone());
        let offline_members =
            (0..self.offline_members).map(|number| format!("bench-offline{number}"));
        let members: Vec<String> = present.chain(offline_members).collect();
        let (first, rest) = members.split_at(members.len().min(MEMBERS_CHANGED_MAX));
        create(channel.clone(), room, first).await?;
        for members in rest.chunks(MEMBERS_CHANGED_MAX) {
            let id = String::from_utf8_lossy(&room.id).into_owned();
            let message = v1::AddMembersRequest {
                conversation_id: id.clone(),
                member_ids: members.to_vec(),
            };
            let mut request = request_as(&first[0], message)?;
            request.set_timeout(CREATE_LIMIT);
            let added = ChatClient::new(channel.clone()).add_members(request).await;
            added.with_context(|| format!("cannot add members to the group {id}"))?;
        }
        Ok(())
    }
}

/// Returns the ID of the direct conversation of two users.
pub fn direct(one: &str, other: &str) -> Bytes {
    Bytes::from(String::from(carillon_client::ConversationId::direct(
        one, other,
    )))
}

/// Returns a channel that connects at its first use.
pub fn channel(endpoint: &str) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))
        .with_context(|| format!("{endpoint} is not a valid address; use host:port"))?;
    Ok(endpoint.tcp_nodelay(true).connect_lazy())
}

pub fn request_as<T>(user: &str, message: T) -> anyhow::Result<Request<T>> {
    let mut request = Request::new(message);
    let user = MetadataValue::try_from(user).context("the user ID is not ASCII")?;
    request
        .metadata_mut()
        .insert(carillon_proto::USER_METADATA_KEY, user);
    Ok(request)
}

/// Sends a message that a benchmark needs before it measures. Repeats it while the cluster is
/// overloaded.
pub async fn send_as(
    channel: Channel,
    user: &str,
    message: v1::SendMessageRequest,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + SEND_LIMIT;
    let mut chat = ChatClient::new(channel);
    loop {
        let mut request = request_as(user, message.clone())?;
        request.set_timeout(SEND_LIMIT);
        match chat.send_message(request).await {
            Ok(_) => return Ok(()),
            Err(status)
                if status.code() == Code::ResourceExhausted && Instant::now() < deadline => {}
            Err(status) => return Err(status.into()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn names(users: usize) -> Vec<String> {
    (0..users).map(|user| format!("bench-u{user}")).collect()
}

async fn create(channel: Channel, room: &Room, members: &[String]) -> anyhow::Result<()> {
    let id = String::from_utf8_lossy(&room.id).into_owned();
    let (owner, others) = members.split_first().context("the group has no members")?;
    let message = v1::CreateConversationRequest {
        conversation_id: id.clone(),
        name: "benchmark".to_owned(),
        member_ids: others.to_vec(),
        request_id: id.clone(),
        ..Default::default()
    };
    let mut request = request_as(owner, message)?;
    request.set_timeout(CREATE_LIMIT);
    match ChatClient::new(channel).create_conversation(request).await {
        Ok(_) => Ok(()),
        Err(status) if status.code() == Code::AlreadyExists => Ok(()),
        Err(status) => Err(status).with_context(|| format!("cannot create the group {id}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_parameters_give_the_same_groups() {
        let one = Population::groups(100, 20, 10, 0);
        let other = Population::groups(100, 20, 10, 0);
        for (a, b) in one.rooms.iter().zip(&other.rooms) {
            assert_eq!((&a.id, &a.members), (&b.id, &b.members));
            let mut distinct = a.members.clone();
            distinct.sort_unstable();
            distinct.dedup();
            assert_eq!(distinct.len(), 10);
        }
    }

    #[test]
    fn direct_conversations_have_two_different_users() {
        for users in [2, 17, 4096] {
            let population = Population::direct(users);
            assert!(!population.rooms.is_empty());
            for room in &population.rooms {
                assert_ne!(room.members[0], room.members[1]);
            }
        }
    }
}
