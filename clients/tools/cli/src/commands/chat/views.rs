//! The live views of the SDK that a chat has open.
//!
//! A *view* is a list or a timeline that the SDK keeps current. `carillon chat` waits in `changed`,
//! and then copies all views with `snapshot`. So most updates only serve as wake-ups, and their
//! diffs are ignored.

use std::time::Duration;

use anyhow::bail;
use carillon_client::{Api, ConversationId};
use carillon_sdk::{
    Chat, ConversationList, ConversationRow, Error, ListState, PresenceList, Status, StatusUpdates,
    Timeline, TimelineItem, TimelineState, Updates, proto as v1,
};
use futures_util::future::OptionFuture;
use tokio::time::timeout;

use crate::commands::chat::commands::Commands;
use crate::commands::chat::snapshot::{Connection, OpenConversation, Snapshot};

/// Maximum time to wait for the first connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(30);

/// The status, the list of conversations, and the open conversation.
pub struct Views {
    pub chat: Chat,
    pub list: ConversationList,
    pub open: Option<ConversationViews>,
    api: Api,
    statuses: StatusUpdates,
    list_updates: Updates<ConversationRow, ListState>,
    broadcast_updates: Updates<v1::TimelineHead, ()>,
    /// The id and the last position of each broadcast, a conversation from the application to all
    /// users. Only this list is built from diffs.
    broadcasts: Vec<v1::TimelineHead>,
    /// Why the session has ended, once that is known.
    end_reason: Option<String>,
}

/// The timeline of a conversation, and the presence of its other user.
pub struct ConversationViews {
    pub timeline: Timeline,
    updates: Updates<TimelineItem, TimelineState>,
    peer: Option<String>,
    presence: PresenceList,
    presence_updates: Updates<v1::Presence, ()>,
}

impl Views {
    /// Waits for the first connection, and opens the list.
    pub async fn open(chat: Chat, api: Api) -> anyhow::Result<Self> {
        let mut statuses = chat.status_updates();
        let connecting = async {
            while let Some(status) = statuses.next().await
                && status != Status::Online
            {}
        };
        // The status tells the result.
        let _ = timeout(CONNECT_LIMIT, connecting).await;
        match chat.status() {
            Status::Online => {}
            Status::Offline { error } | Status::Closed { error: Some(error) } => bail!(error),
            _ => bail!("no node responds"),
        }
        let list = chat.conversations().await?;
        Ok(Self {
            list_updates: list.updates(),
            broadcast_updates: chat.broadcasts().await?,
            broadcasts: Vec::new(),
            chat,
            list,
            open: None,
            api,
            statuses,
            end_reason: None,
        })
    }

    pub fn timeline(&self) -> Option<&Timeline> {
        self.open.as_ref().map(|open| &open.timeline)
    }

    /// Returns the runner of commands for the conversation that is open now.
    pub fn commands(&self) -> Commands {
        Commands {
            chat: self.chat.clone(),
            api: self.api.clone(),
            timeline: self.timeline().cloned(),
        }
    }

    /// Waits until a view has changed. Cancel-safe.
    pub async fn changed(&mut self) {
        let open = self.open.as_mut().map(ConversationViews::changed);
        tokio::select! {
            Some(_) = self.statuses.next() => {}
            Some(_) = self.list_updates.next() => {}
            Some(update) = self.broadcast_updates.next() => {
                for diff in update.diffs {
                    diff.apply(&mut self.broadcasts);
                }
            }
            Some(true) = OptionFuture::from(open) => {}
            // All views are closed. Returning would make the caller spin.
            else => std::future::pending().await,
        }
    }

    pub async fn snapshot(&mut self) -> Snapshot {
        let rows = self.list.rows();
        let mut snapshot = Snapshot {
            user: self.chat.user().to_owned(),
            connection: self.connection().await,
            conversations: rows.iter().map(|row| row.summary.clone()).collect(),
            open: self.open.as_ref().map(ConversationViews::content),
        };
        // The list has a broadcast only after the user has read it. The others are inserted below
        // the pinned conversations.
        let pinned_count = rows.iter().take_while(|row| row.pinned).count();
        for head in self.broadcasts.iter().rev() {
            if snapshot.get(&head.conversation_id).is_none() {
                let summary = unread_broadcast(head);
                snapshot.conversations.insert(pinned_count, summary);
            }
        }
        snapshot
    }

    async fn connection(&mut self) -> Connection {
        match self.chat.status() {
            Status::Online => Connection::Connected {
                endpoint: self.chat.endpoint(),
            },
            Status::Offline { error } => Connection::Reconnecting {
                reason: error.message,
            },
            // This chat was online before, and never suspends. An outage is `Offline`. So the SDK
            // is `Connecting` only when it discards a store that no longer matches the cluster.
            Status::Connecting | Status::Suspended => Connection::Restored,
            Status::Closed { error } => {
                if self.end_reason.is_none() {
                    self.end_reason = Some(end_reason(&self.chat, error).await);
                }
                let reason = self.end_reason.clone().unwrap_or_default();
                Connection::Ended { reason }
            }
        }
    }
}

impl ConversationViews {
    /// Opens a conversation, which enters a room. Its messages arrive later.
    pub async fn open(chat: &Chat, id: &str) -> Result<Self, Error> {
        let timeline = chat.timeline(id).await?;
        let id = ConversationId::from(timeline.id());
        let peer = id.direct_peer(chat.user()).map(str::to_owned);
        let presence = chat.presence(peer.iter().cloned().collect()).await?;
        Ok(Self {
            updates: timeline.updates(),
            presence_updates: presence.updates(),
            timeline,
            peer,
            presence,
        })
    }

    /// Waits until a view has changed. Returns false if they are closed. Cancel-safe.
    pub async fn changed(&mut self) -> bool {
        tokio::select! {
            Some(_) = self.updates.next() => true,
            Some(_) = self.presence_updates.next() => true,
            else => false,
        }
    }

    pub fn content(&self) -> OpenConversation {
        OpenConversation {
            id: self.timeline.id().to_owned(),
            // The state is read first, so that a finished load never lacks its items.
            state: self.timeline.state(),
            items: self.timeline.items(),
            peer: self.peer.clone(),
            is_peer_online: self.presence.users().first().map(|user| user.online),
        }
    }
}

/// Returns a row for a broadcast that the user has never read, so all its entries are unread.
fn unread_broadcast(head: &v1::TimelineHead) -> v1::ConversationSummary {
    v1::ConversationSummary {
        conversation_id: head.conversation_id.clone(),
        kind: v1::ConversationKind::Broadcast.into(),
        state: Some(v1::ConversationState {
            unread: u32::try_from(head.last_seq).unwrap_or(u32::MAX),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Returns why a session has ended. A ban ends it in the same way as the removal of the device. The
/// error of the next call has the reason.
async fn end_reason(chat: &Chat, error: Option<Error>) -> String {
    let Some(error) = error else {
        return "the chat is closed".to_owned();
    };
    if error.reason == "DEVICE_REMOVED"
        && let Err(rejection) = chat.call(v1::ListConversationsRequest::default()).await
        && !rejection.is_transient
    {
        return rejection.message;
    }
    error.message
}
