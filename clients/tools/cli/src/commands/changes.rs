//! `carillon edit|delete|react`: changes of sent messages.

use anyhow::Context;
use carillon_client::proto as v1;
use carillon_client::{Api, ClientError, Range};
use carillon_proto::json::to_value;
use clap::Args;

use crate::arguments::{Actor, Cluster, Output, Target};
use crate::commands::api;
use crate::format;
use crate::output;

#[derive(Debug, Args)]
pub struct MessageArguments {
    #[command(flatten)]
    pub actor: Actor,
    #[command(flatten)]
    pub target: Target,
    /// Message number, as shown by `carillon history`
    pub seq: u64,
}

#[derive(Debug, Args)]
pub struct EditArguments {
    #[command(flatten)]
    message: MessageArguments,
    /// New text of the message; its attachments stay
    #[arg(required = true)]
    text: Vec<String>,
}

/// Returns one entry of a conversation; `None` if the user cannot see it.
async fn message(
    api: &Api,
    conversation: &str,
    seq: u64,
) -> Result<Option<v1::Message>, ClientError> {
    let page = api.list_messages(conversation, Range::seqs([seq])).await?;
    Ok(page.messages.into_iter().next())
}

/// Replaces the text of a message and removes its styles. The rest of its content stays.
pub async fn edit_text(
    api: &Api,
    conversation: &str,
    seq: u64,
    text: String,
) -> Result<v1::EditMessageResponse, ClientError> {
    let present = message(api, conversation, seq).await?;
    // If the message has no content, the server explains why it cannot be edited.
    let present = present.as_ref().and_then(v1::Message::content);
    let content = v1::Content {
        text,
        styles: Vec::new(),
        ..present.cloned().unwrap_or_default()
    };
    api.edit_message(conversation, seq, content).await
}

/// Replaces the text of the user's own message.
pub async fn edit(
    arguments: EditArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let MessageArguments { actor, target, seq } = arguments.message;
    let conversation = target.id(&actor.user);
    let api = api(cluster, &actor.user)?;
    let edited = edit_text(&api, conversation.as_str(), seq, arguments.text.join(" "))
        .await
        .with_context(|| format!("cannot edit message {seq} of {conversation}"))?;
    let text = format!("message {seq} of {conversation} has the new text");
    output::result(output, &text, &to_value(&edited))
}

pub async fn delete(
    arguments: MessageArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let MessageArguments { actor, target, seq } = arguments;
    let conversation = target.id(&actor.user);
    let deleted = api(cluster, &actor.user)?
        .delete_message(&conversation, seq)
        .await
        .with_context(|| format!("cannot delete message {seq} of {conversation}"))?;
    let text = format!("message {seq} of {conversation} is deleted");
    output::result(output, &text, &to_value(&deleted))
}

#[derive(Debug, Args)]
pub struct ReactArguments {
    #[command(flatten)]
    message: MessageArguments,
    /// Emoji, or a name that your application defines
    reaction: String,
    /// Delete the reaction
    #[arg(long)]
    delete: bool,
}

/// Adds a reaction to a message, or deletes it.
pub async fn react(
    arguments: ReactArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let MessageArguments { actor, target, seq } = arguments.message;
    let conversation = target.id(&actor.user);
    let (api, reaction) = (api(cluster, &actor.user)?, &arguments.reaction);
    let shown = format::printable(reaction);
    if arguments.delete {
        let request = v1::DeleteReactionRequest {
            conversation_id: conversation.to_string(),
            seq,
            reaction: reaction.clone(),
            ..Default::default()
        };
        let deleted = api.call(request).await;
        let deleted = deleted.with_context(|| {
            format!("cannot delete the reaction to message {seq} of {conversation}")
        })?;
        let text = format!("message {seq} of {conversation} no longer has your reaction {shown}");
        let response = to_value(&deleted);
        return output::result(output, &text, &response);
    }
    let added = api.add_reaction(&conversation, seq, reaction).await;
    let added =
        added.with_context(|| format!("cannot react to message {seq} of {conversation}"))?;
    let text = format!("message {seq} of {conversation} has your reaction {shown}");
    output::result(output, &text, &to_value(&added))
}
