//! Calls that keep the open conversation of a chat up to date.

use carillon_client::proto as v1;
use carillon_client::{Client, ClientError, ConversationId, Range};

/// A conversation that the session has started to watch.
#[derive(Debug)]
pub struct Watched {
    /// `None` for a direct conversation.
    pub group: Option<v1::Conversation>,
    /// The name of the group or of the other user; empty if it is not known.
    pub name: String,
    /// The newest messages, newest first.
    pub page: v1::ListMessagesResponse,
}

/// Watches a conversation instead of the previous one, and reads its newest messages. This enters a
/// room. After an error, the session may watch either conversation.
pub async fn open(client: &Client, id: &str, message_count: u32) -> Result<Watched, ClientError> {
    let direct = ConversationId::from(id);
    let peer = direct.direct_peer(client.user());
    let known = match peer {
        Some(_) => None,
        None => Some(client.get_conversation(id).await?),
    };
    let watched = client.watch(&[id]).await?.conversations.pop();
    let group = known.map(|known| match known.kind() {
        // This copy has the newer number of participants.
        v1::ConversationKind::Room => watched.unwrap_or(known),
        _ => known,
    });
    let page = client
        .list_messages(id, Range::newest(message_count))
        .await?;
    let profile = page.profiles.iter().find(|it| Some(&*it.user_id) == peer);
    let name = group.as_ref().map(|group| &group.name);
    let name = name.or(profile.map(|it| &it.name)).cloned();
    Ok(Watched {
        group,
        name: name.unwrap_or_default(),
        page,
    })
}

/// Reads one page of the changes after a revision. Returns `None` if the server does not know them.
pub async fn changes(
    client: &Client,
    id: &str,
    after_revision: u64,
) -> Result<Option<v1::MessagesUpdated>, ClientError> {
    let range = Range::changed_after(after_revision);
    let page = client.list_messages(id, range).await?;
    // The caller expects changes. Without any, the cluster was restored to an earlier state.
    let is_known = !page.reset && page.revision > after_revision;
    Ok(is_known.then(|| v1::MessagesUpdated {
        conversation_id: id.to_owned(),
        after_revision,
        revision: page.revision,
        messages: page.messages,
    }))
}
