//! `carillon react|reactions|pin|unpin|pins|receipts`: reactions, pinned messages and receipts.

use anyhow::{Context as _, bail};
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use clap::Args;
use serde_json::{Value, json};

use crate::arguments::{Actor, Cluster, Output, Target};
use crate::commands::api;
use crate::commands::changes::{self, MessageArguments};
use crate::format;
use crate::output;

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
        let deleted = api.delete_reaction(&conversation, seq, reaction).await;
        let deleted = deleted.with_context(|| {
            format!("cannot delete the reaction to message {seq} of {conversation}")
        })?;
        let text = format!("message {seq} of {conversation} no longer has your reaction {shown}");
        let response = to_value(&deleted);
        return show(output, &text, &response);
    }
    let added = api.add_reaction(&conversation, seq, reaction).await;
    let added =
        added.with_context(|| format!("cannot react to message {seq} of {conversation}"))?;
    let text = format!("message {seq} of {conversation} has your reaction {shown}");
    show(output, &text, &to_value(&added))
}

/// Shows the result of a change.
fn show(output: Output, text: &str, response: &Value) -> anyhow::Result<()> {
    let shown = match output {
        Output::Table => output::line(text),
        Output::Json => output::json(response),
    };
    Ok(shown?)
}

/// Shows who reacted to a message.
pub async fn reactions(
    arguments: MessageArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let MessageArguments { actor, target, seq } = arguments;
    let conversation = target.id(&actor.user);
    let api = api(cluster, &actor.user)?;
    let doing = || format!("cannot read message {seq} of {conversation}");
    let message = changes::message(&api, conversation.as_str(), seq).await;
    let Some(message) = message.with_context(doing)? else {
        bail!("message {seq} does not exist in {conversation}");
    };
    let mut all = Vec::new();
    for counted in message.reactions() {
        let reaction = &counted.reaction;
        let mut page_token = String::new();
        loop {
            let page = api.list_reactions(&conversation, seq, reaction, &page_token);
            let page = page.await.with_context(doing)?;
            let users = page.users.into_iter();
            all.extend(users.map(|user| (reaction.clone(), user)));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
    }
    let shown = match output {
        Output::Table => {
            let mut table = output::table(&["reaction", "user", "reacted at"]);
            for (reaction, user) in &all {
                table.add_row([
                    format::printable(reaction),
                    format::printable(&user.user_id),
                    format::format_time(user.reacted_at_ms),
                ]);
            }
            output::show(&table)
        }
        Output::Json => {
            let all = all.iter().map(|(reaction, user)| {
                let mut value = to_value(user);
                value["reaction"] = reaction.as_str().into();
                value
            });
            output::json(&json!({ "reactions": all.collect::<Vec<_>>() }))
        }
    };
    Ok(shown?)
}

/// Pins a message for everyone.
pub async fn pin(
    arguments: MessageArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let MessageArguments { actor, target, seq } = arguments;
    let conversation = target.id(&actor.user);
    let pinned = api(cluster, &actor.user)?
        .pin_message(&conversation, seq)
        .await
        .with_context(|| format!("cannot pin message {seq} of {conversation}"))?;
    let text = format!("message {seq} of {conversation} is pinned");
    show(output, &text, &to_value(&pinned))
}

/// Unpins a message for everyone.
pub async fn unpin(
    arguments: MessageArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let MessageArguments { actor, target, seq } = arguments;
    let conversation = target.id(&actor.user);
    let unpinned = api(cluster, &actor.user)?
        .unpin_message(&conversation, seq)
        .await
        .with_context(|| format!("cannot unpin message {seq} of {conversation}"))?;
    let text = format!("message {seq} of {conversation} is unpinned");
    let response = to_value(&unpinned);
    show(output, &text, &response)
}

#[derive(Debug, Args)]
pub struct ConversationArguments {
    #[command(flatten)]
    pub actor: Actor,
    #[command(flatten)]
    pub target: Target,
}

/// Shows the pinned messages of a conversation.
pub async fn pins(
    arguments: ConversationArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let user = &arguments.actor.user;
    let conversation = arguments.target.id(user);
    let api = api(cluster, user)?;
    let (mut pins, mut page_token) = (Vec::new(), String::new());
    loop {
        let page = api.list_pins(&conversation, &page_token).await;
        let page = page.with_context(|| format!("cannot read {conversation}"))?;
        pins.extend(page.pins);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    let shown = match output {
        Output::Table => {
            let mut table = output::table(&["seq", "from", "message", "pinned by", "pinned at"]);
            for pin in &pins {
                let message = pin.message.clone().unwrap_or_default();
                table.add_row([
                    message.seq.to_string(),
                    format::printable(&message.sender_id),
                    format::content(&message),
                    format::printable(&pin.pinned_by_id),
                    format::format_time(pin.pinned_at_ms),
                ]);
            }
            output::show(&table)
        }
        Output::Json => output::json(&to_value(&v1::ListPinsResponse {
            pins,
            ..Default::default()
        })),
    };
    Ok(shown?)
}

#[derive(Debug, Args)]
pub struct ReceiptsArguments {
    #[command(flatten)]
    conversation: ConversationArguments,
    /// Message number (default: the last message)
    #[arg(default_value_t = 0, hide_default_value = true)]
    seq: u64,
}

/// Shows the read positions of the other members.
pub async fn receipts(
    arguments: ReceiptsArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let ConversationArguments { actor, target } = arguments.conversation;
    let conversation = target.id(&actor.user);
    let api = api(cluster, &actor.user)?;
    let (mut receipts, mut page_token) = (Vec::new(), String::new());
    let (read_count, member_count) = loop {
        let page = api.list_receipts(&conversation, arguments.seq, &page_token);
        let page = page.await;
        let page = page.with_context(|| format!("cannot read {conversation}"))?;
        receipts.extend(page.receipts);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break (page.read_count, page.member_count);
        }
    };
    let shown = match output {
        Output::Table => {
            let mut table = output::table(&["user", "read through", "delivered through"]);
            for one in &receipts {
                // Only direct conversations have this position.
                let delivered = match one.delivered_seq {
                    0 => String::new(),
                    seq => seq.to_string(),
                };
                table.add_row([
                    format::printable(&one.user_id),
                    one.read_seq.to_string(),
                    delivered,
                ]);
            }
            output::show(&table)?;
            let what = match arguments.seq {
                0 => "everything".to_owned(),
                seq => format!("message {seq}"),
            };
            output::line(&format!("{read_count} of {member_count} have read {what}"))
        }
        Output::Json => output::json(&to_value(&v1::ListReceiptsResponse {
            receipts,
            next_page_token: page_token,
            read_count,
            member_count,
        })),
    };
    Ok(shown?)
}
