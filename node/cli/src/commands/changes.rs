//! `carillon edit|delete|edits`: changes of sent messages.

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
pub async fn message(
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
    match output {
        Output::Table => {
            output::line(&format!("message {seq} of {conversation} has the new text"))?
        }
        Output::Json => output::json(&to_value(&edited))?,
    }
    Ok(())
}

/// Deletes a message for everyone.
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
    match output {
        Output::Table => output::line(&format!("message {seq} of {conversation} is deleted"))?,
        Output::Json => output::json(&to_value(&deleted))?,
    }
    Ok(())
}

/// Shows the earlier texts of a message.
pub async fn edits(
    arguments: MessageArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let MessageArguments { actor, target, seq } = arguments;
    let conversation = target.id(&actor.user);
    let found = api(cluster, &actor.user)?
        .list_edits(&conversation, seq)
        .await
        .with_context(|| format!("cannot read message {seq} of {conversation}"))?;
    match output {
        Output::Table => {
            let mut table = output::table(&["replaced at", "message"]);
            for edit in &found.edits {
                table.add_row([
                    format::format_time(edit.replaced_at_ms),
                    format::content_text(edit.content.as_ref()),
                ]);
            }
            output::show(&table)?;
        }
        Output::Json => output::json(&to_value(&found))?,
    }
    Ok(())
}
