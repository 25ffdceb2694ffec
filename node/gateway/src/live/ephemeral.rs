//! Ephemeral events between devices, such as typing and read receipts.
//!
//! The node that receives an event passes it to the leader of the conversation's shard, which knows
//! the members who watch it. The leader passes it to their nodes, which send it to the streams.
//!
//! Nodes store, propose and acknowledge nothing. Each step drops an event that it cannot pass on at
//! once, so messages never wait for ephemeral events.
//!
//! A watcher is a stream that has the conversation on its screen. A *partial message* is one that a
//! bot is still writing: watchers get it in pieces, and may ask to stop it. Only such a stop is
//! kept, in the leader's memory, for the bot's next piece.
//!
//! Owner of the state: the queue of the events whose watchers this node must find.
//! The rate limit of a stream is in the stream's reader.

use crate::live::watchers::Watchers;
use crate::session::frames::put_ephemeral_event;

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use carillon_api::limits::ID_BYTES_MAX;
use carillon_core::{ConversationId, NodeId, ShardId, UserId};
use carillon_proto::v1::{self, ephemeral_event::Kind};
use carillon_raft::FrameKind;
use prost::Message as _;
use tokio::sync::mpsc;

use carillon_config::rate_limits::Rate;
use carillon_routing::cluster::Cluster;
use carillon_routing::frames::{EPHEMERAL, EPHEMERAL_STREAMS};

/// Maximum size of a custom ephemeral event, in bytes.
const CUSTOM_BYTES_MAX: usize = 1_024;
/// Maximum number of events that wait for their watchers to be found.
const QUEUED_MAX: usize = 4_096;
/// Rate limit for the ephemeral events of one stream.
pub(crate) const EPHEMERAL_EVENT_RATE: Rate = Rate {
    per_second: 5,
    burst: 10,
};

/// Delivers ephemeral events, such as typing, between devices.
#[derive(Clone)]
pub(crate) struct EphemeralEvents {
    cluster: Arc<Cluster>,
    watchers: Arc<Watchers>,
    /// Finding the watchers may wait for the disk, which a link or a stream must not.
    queue: mpsc::Sender<(ShardId, Bytes)>,
}

impl EphemeralEvents {
    pub fn new(cluster: Arc<Cluster>, watchers: Arc<Watchers>) -> Self {
        let (queue, mut queued) = mpsc::channel(QUEUED_MAX);
        let events = Self {
            cluster,
            watchers,
            queue,
        };
        let worker = events.clone();
        tokio::spawn(async move {
            while let Some((shard, body)) = queued.recv().await {
                worker.send_to_nodes(shard, body);
            }
        });
        events
    }

    /// Sends a client's ephemeral event. Drops it if clients may not send this kind.
    pub fn on_client_event(&self, user: &UserId, event: v1::EphemeralEvent) {
        let is_allowed = match &event.kind {
            Some(Kind::Typing(_)) => true,
            Some(Kind::Custom(custom)) => custom.encoded_len() <= CUSTOM_BYTES_MAX,
            Some(Kind::StopClientMessageId(id)) => id.len() <= ID_BYTES_MAX,
            // Only nodes send these, after they have checked them.
            Some(Kind::ReadSeq(_) | Kind::DeliveredSeq(_) | Kind::Partial(_)) | None => false,
        };
        // The sender is the stream's user, whatever the event says. The leader checks their access.
        if is_allowed && let Ok(conversation) = ConversationId::copied(&event.conversation_id) {
            self.send(user, &conversation, event.kind);
        }
    }

    /// Sends an event of a user to the other watchers of a conversation.
    pub fn send(&self, user: &UserId, conversation: &ConversationId, kind: Option<Kind>) {
        self.send_except(user, conversation, kind, &[]);
    }

    /// Like [`Self::send`], but the watchers in `except` get nothing.
    pub fn send_except(
        &self,
        user: &UserId,
        conversation: &ConversationId,
        kind: Option<Kind>,
        except: &[UserId],
    ) {
        let event = encoded(user, conversation, kind);
        let shard = self.cluster.shard_of(conversation.slot());
        let body = encode_with_users(&event, except.iter().map(UserId::as_bytes));
        self.forward(EPHEMERAL, shard, None, body);
    }

    /// Sends a piece of a partial message to the watchers whom the leader has selected.
    pub fn send_piece(
        &self,
        sender: &UserId,
        conversation: &ConversationId,
        piece: v1::PartialMessage,
        recipients: &[(NodeId, Vec<UserId>)],
    ) {
        let event = encoded(sender, conversation, Some(Kind::Partial(piece)));
        let shard = self.cluster.shard_of(conversation.slot());
        for (node, users) in recipients {
            let body = encode_with_users(&event, users.iter().map(UserId::as_bytes));
            self.forward(EPHEMERAL_STREAMS, shard, Some(*node), body);
        }
    }

    /// Handles an event at one of its two steps: `EPHEMERAL` at the leader, or `EPHEMERAL_STREAMS`
    /// at a node with watchers.
    pub fn on_frame(&self, step: FrameKind, shard: ShardId, body: Bytes) {
        match step {
            EPHEMERAL => drop(self.queue.try_send((shard, body))),
            _ => self.send_to_streams(body),
        }
    }

    /// Passes an ephemeral event to a node; without one, to the shard's leader.
    fn forward(&self, step: FrameKind, shard: ShardId, node: Option<NodeId>, body: Bytes) {
        let leader = || self.cluster.leader(shard).map(|route| route.node);
        let Some(node) = node.or_else(leader) else {
            return;
        };
        if node == self.cluster.me() {
            self.on_frame(step, shard, body);
        } else if let Some(link) = self.cluster.relay(node) {
            // The event is dropped if the link is full: other frames matter more. The 0 is the
            // correlation id, which only frames with an answer need.
            let _ = link.send(step, shard, 0, |buffer| buffer.put_slice(&body));
        }
    }

    /// Runs on the leader of the conversation: finds the watchers and their nodes. `except` is the
    /// encoded event, followed by the users who must not get it.
    fn send_to_nodes(&self, shard: ShardId, mut except: Bytes) {
        let Some(event) = &read_event(&mut except) else {
            return;
        };
        let (Some(local), Some((conversation, sender, kind))) =
            (self.cluster.local(), origin_of(event))
        else {
            return;
        };
        if let Kind::StopClientMessageId(id) = &kind {
            return local.add_stop(shard, &conversation, &sender, id);
        }

        // These kinds need the permission to send messages; receipts do not.
        let is_writing = matches!(kind, Kind::Typing(_) | Kind::Custom(_));
        for (node, users) in local.event_recipients(shard, &conversation, &sender, is_writing) {
            let users = users.iter().map(UserId::as_bytes);
            let body = encode_with_users(
                event,
                users.filter(|user| Addressees(&except).all(|other| other != *user)),
            );
            self.forward(EPHEMERAL_STREAMS, shard, Some(node), body);
        }
    }

    /// Runs on a node with watchers: sends the event to their streams.
    fn send_to_streams(&self, mut body: Bytes) {
        let Some(event) = read_event(&mut body) else {
            return;
        };
        let Some((conversation, ..)) = origin_of(&event) else {
            return;
        };
        let mut frame = BytesMut::new();
        put_ephemeral_event(&mut frame, &event);
        let users = Addressees(&body).flat_map(|id| UserId::parse(body.slice_ref(id)));
        self.watchers.push_event(&conversation, users, &frame);
    }

    /// Tells the sender of a direct message that a device of `user` gets it. Ignores all other
    /// messages.
    pub fn report_delivery(&self, user: &UserId, message: &v1::Message) {
        if is_direct_message_to(user, message)
            && let Ok(conversation) = ConversationId::copied(&message.conversation_id)
        {
            self.send(user, &conversation, Some(Kind::DeliveredSeq(message.seq)));
        }
    }
}

/// Whether another user has sent this message in a direct conversation.
pub(crate) fn is_direct_message_to(user: &UserId, message: &v1::Message) -> bool {
    message.content().is_some()
        && message.sender_id != user.as_str()
        && ConversationId::copied(&message.conversation_id).is_ok_and(|id| id.is_direct())
}

fn encoded(user: &UserId, conversation: &ConversationId, kind: Option<Kind>) -> Vec<u8> {
    let event = v1::EphemeralEvent {
        conversation_id: conversation.as_str().to_owned(),
        sender_id: user.as_str().to_owned(),
        kind,
    };
    event.encode_to_vec()
}

/// The conversation, the sender and the kind of an encoded event.
fn origin_of(event: &Bytes) -> Option<(ConversationId, UserId, Kind)> {
    let event = v1::EphemeralEvent::decode(event.clone()).ok()?;
    Some((
        ConversationId::parse(event.conversation_id).ok()?,
        UserId::parse(event.sender_id).ok()?,
        event.kind?,
    ))
}

/// Encodes an event and some users: u32 length and `v1::EphemeralEvent`, then u8 length and id of
/// each user.
fn encode_with_users<'a>(event: &[u8], users: impl Iterator<Item = &'a [u8]>) -> Bytes {
    let mut body = BytesMut::with_capacity(4 + event.len());
    body.put_u32_le(event.len() as u32);
    body.put_slice(event);
    for user in users {
        // An id has at most `ID_BYTES_MAX` bytes, so its length fits.
        body.put_u8(user.len() as u8);
        body.put_slice(user);
    }
    body.freeze()
}

/// Removes the event from the start of the body. Returns `None` if the body is damaged.
fn read_event(body: &mut Bytes) -> Option<Bytes> {
    let length = body.try_get_u32_le().ok()? as usize;
    (length <= body.len()).then(|| body.split_to(length))
}

/// Iterates over the users that follow the event. Ends at damaged data. In a frame to the leader
/// they are the excluded users, and in a frame to a node the recipients.
struct Addressees<'a>(&'a [u8]);

impl<'a> Iterator for Addressees<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<Self::Item> {
        let (length, rest) = self.0.split_first()?;
        let (user, rest) = rest.split_at_checked(usize::from(*length))?;
        self.0 = rest;
        Some(user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recipients_are_decoded_until_damaged_data() {
        let mut body = encode_with_users(b"event", [&b"al"[..], b"bob"].into_iter());
        let mut cut = body.slice(..body.len() - 1);
        assert_eq!(read_event(&mut body).as_deref(), Some(&b"event"[..]));
        assert_eq!(Addressees(&body).collect::<Vec<_>>(), [&b"al"[..], b"bob"]);
        read_event(&mut cut).expect("the event is complete");
        assert_eq!(Addressees(&cut).collect::<Vec<_>>(), [b"al"]);
        assert!(read_event(&mut Bytes::from_static(b"\x09\x00\x00\x00x")).is_none());
    }
}
