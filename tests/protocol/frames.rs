//! Streams that watch conversations and users, and the frames that they get.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, ensure};
use carillon_proto::v1::client_frame::Frame as FromClient;
use carillon_proto::v1::{self, ephemeral_event::Kind, server_frame::Frame};
use carillon_tests::session::Session;

use crate::fixtures::Cast;

/// Sends a `Watch`, and returns its answer.
pub async fn try_watch(
    session: &mut Session,
    conversations: &[&str],
    users: &[&str],
) -> Result<Result<v1::WatchAck, v1::RequestError>> {
    let owned = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect();
    let watch = v1::Watch {
        conversation_ids: owned(conversations),
        user_ids: owned(users),
        live_messages: false,
        feed: false,
        support_team_ids: Vec::new(),
    };
    let request_id = session.request(FromClient::Watch(watch)).await?;
    let answer = session.expect("the answer to a Watch", |frame| match frame {
        Frame::WatchAck(ack) if ack.request_id == request_id => Some(Ok(ack.clone())),
        Frame::Error(error) if error.request_id == request_id => Some(Err(error.clone())),
        _ => None,
    });
    answer.await
}

/// Sends a `Watch` that must succeed.
pub async fn watch(
    session: &mut Session,
    conversations: &[&str],
    users: &[&str],
) -> Result<v1::WatchAck> {
    let answer = try_watch(session, conversations, users).await?;
    answer.map_err(|error| anyhow!("the Watch failed: {error:?}"))
}

/// Waits for the next `MessagesUpdated` of a conversation.
pub async fn next_update(session: &mut Session, of: &str) -> Result<v1::MessagesUpdated> {
    let update = session.expect("a MessagesUpdated", |frame| match frame {
        Frame::MessagesUpdated(update) if update.conversation_id == of => Some(update.clone()),
        _ => None,
    });
    update.await
}

/// Waits for the next presence of a user.
pub async fn next_presence(session: &mut Session, user: &str) -> Result<v1::Presence> {
    let presence = session.expect("a presence", |frame| match frame {
        Frame::Presence(presence) if presence.user_id == user => Some(presence.clone()),
        _ => None,
    });
    presence.await
}

/// Returns all frames that the node has queued for a stream, and that the test has not taken yet.
pub async fn queued(session: &mut Session) -> Result<Vec<Frame>> {
    session
        .push(FromClient::Heartbeat(v1::Heartbeat { nonce: 0 }))
        .await?;
    let mut frames = Vec::new();
    loop {
        match session.next().await? {
            Frame::HeartbeatAck(_) => return Ok(frames),
            frame => frames.push(frame),
        }
    }
}

/// Sends an ephemeral event.
pub async fn emit(session: &Session, to: &str, kind: Kind) -> Result<()> {
    let event = v1::EphemeralEvent {
        conversation_id: to.to_owned(),
        sender_id: "forged".to_owned(),
        kind: Some(kind),
    };
    session.push(FromClient::EphemeralEvent(event)).await
}

/// The event of a user who is typing.
pub const TYPING: Kind = Kind::Typing(v1::Typing { stopped: false });

/// A stream that watches one conversation.
pub struct Watcher {
    pub session: Session,
    /// The stream has had all changes through this revision.
    pub revision: u64,
    conversation: String,
}

impl Watcher {
    /// Opens a stream, and waits until it watches the conversation.
    pub async fn open(cast: &Cast, node: u64, user: &str, conversation: &str) -> Result<Self> {
        let (mut session, _) = cast.open(node, user, &format!("screen-{node}")).await?;
        let ack = watch(&mut session, &[conversation], &[]).await?;
        ensure!(ack.conversations.len() == 1, "{ack:?}");
        let first = next_update(&mut session, conversation).await?;
        assert_eq!(first.messages, []);
        assert_eq!(first.after_revision, first.revision);
        Ok(Self {
            session,
            revision: first.revision,
            conversation: conversation.to_owned(),
        })
    }

    /// Reads the changes through a revision, which must have no gap. Returns the last form of each
    /// message, sorted by `seq`.
    pub async fn changes(&mut self, through: u64) -> Result<Vec<v1::Message>> {
        let mut changed = BTreeMap::new();
        while self.revision < through {
            let update = next_update(&mut self.session, &self.conversation).await?;
            // A frame may repeat changes, to tell a user's own reactions.
            let range = update.after_revision..=update.revision;
            assert!(range.contains(&self.revision), "{update:?}");
            self.revision = update.revision;
            let count = update.messages.len();
            let messages = update
                .messages
                .into_iter()
                .map(|message| (message.seq, message));
            let messages: BTreeMap<_, _> = messages.collect();
            assert_eq!(messages.len(), count, "a frame has a message twice");
            changed.extend(messages);
        }
        Ok(changed.into_values().collect())
    }

    /// Waits for the next ephemeral event, and returns its sender and kind.
    pub async fn event(&mut self) -> Result<(String, Kind)> {
        let event = self
            .session
            .expect("an ephemeral event", |frame| match frame {
                Frame::EphemeralEvent(event) => Some(event.clone()),
                _ => None,
            });
        let event = event.await?;
        assert_eq!(event.conversation_id, self.conversation);
        let kind = event.kind.ok_or_else(|| anyhow!("the event has no kind"))?;
        Ok((event.sender_id, kind))
    }
}
