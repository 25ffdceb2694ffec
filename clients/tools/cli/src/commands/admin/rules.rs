//! `carillon admin rules`: lists, sets and removes placement rules.
//!
//! A rule names a conversation or a user. That id hashes to a *slot*, and one shard holds the slot.
//! The rule pins this shard to nodes, or gives the slot a shard of its own. Rules are part of the
//! cluster settings, and the cluster moves the data in the background.

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::{ArgGroup, Args, Subcommand};
use proto::placement_rule::Subject;
use serde_json::{Value, json};

use super::placement::{self, ChangeOptions};
use crate::arguments::Output;
use crate::failure::advised;
use crate::format;
use crate::output;

#[derive(Debug, Args)]
pub struct RulesArguments {
    #[command(subcommand)]
    command: Option<RulesCommand>,
}

#[derive(Debug, Subcommand)]
enum RulesCommand {
    /// List the rules, and why one is not met (default)
    List,
    /// Add a rule, or replace the rule with its name
    Set(SetArguments),
    /// Remove a rule
    Remove(RemoveArguments),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("subject").required(true).args(["conversation", "user"])))]
struct SetArguments {
    /// Name of the rule
    name: String,
    /// Place the shard of this conversation
    ///
    /// A direct conversation is `direct:a,b` with the smaller ID first. The conversation need not
    /// exist yet, so check the spelling.
    #[arg(long, value_name = "ID")]
    conversation: Option<String>,
    /// Place the shard of this user's inbox
    #[arg(long, value_name = "ID")]
    user: Option<String>,
    /// Nodes for the shard's replicas and its leader
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    nodes: Vec<u64>,
    /// Give the slot a shard of its own
    #[arg(long)]
    isolate: bool,
    /// Keep other shards off these nodes
    #[arg(long, requires = "nodes")]
    exclusive: bool,
    #[command(flatten)]
    options: ChangeOptions,
}

#[derive(Debug, Args)]
struct RemoveArguments {
    /// Name of the rule
    name: String,
    #[command(flatten)]
    options: ChangeOptions,
}

pub async fn run(
    admin: &AdminClient,
    arguments: RulesArguments,
    output: Output,
) -> anyhow::Result<()> {
    let mut change = proto::UpdateClusterSettingsRequest::default();
    let (options, done) = match arguments.command {
        None | Some(RulesCommand::List) => return list(admin, output).await,
        Some(RulesCommand::Set(set)) => {
            let settings = admin.get_cluster_settings().await;
            let rules = settings.context("cannot list the rules")?.rules;
            // The request is the same in both cases. The old rules only decide the wording.
            let done = if rules.iter().any(|rule| rule.name == set.name) {
                format!("replaced rule {}", set.name)
            } else {
                format!("added rule {}", set.name)
            };
            let conversation = set.conversation.map(Subject::ConversationId);
            change.rules.push(proto::PlacementRule {
                name: set.name,
                subject: conversation.or(set.user.map(Subject::UserId)),
                node_ids: set.nodes,
                isolate: set.isolate,
                exclusive: set.exclusive,
                // The cluster computes the slot, and ignores this value.
                slot: 0,
            });
            (set.options, done)
        }
        Some(RulesCommand::Remove(RemoveArguments { name, options })) => {
            let settings = admin.get_cluster_settings().await;
            let rules = settings.context("cannot list the rules")?.rules;
            // The cluster ignores the removal of an unknown rule, so a misspelled name would seem
            // to work.
            if rules.iter().all(|rule| rule.name != name) {
                return Err(advised(
                    format!("the cluster has no rule {name}"),
                    "list the rules with: carillon admin rules",
                ));
            }
            let done = format!("removed rule {name}");
            change.removed_rules.push(name);
            (options, done)
        }
    };

    // A *manager*, such as the Kubernetes operator, may own a rule. Only `force` changes such a
    // rule.
    change.force = options.force;
    if options.dry_run {
        let change = proto::PlanPlacementRequest {
            settings: Some(change),
            ..proto::PlanPlacementRequest::default()
        };
        return placement::dry_run(admin, change, output).await;
    }

    let updated = admin.call(change).await;
    let updated = updated.context("cannot change the rules")?;
    placement::warn(&updated.warnings)?;
    let text = format!("{done}; follow the progress with `carillon admin status`");
    output::result(output, &text, &to_value(&updated))
}

async fn list(admin: &AdminClient, output: Output) -> anyhow::Result<()> {
    let settings = admin.get_cluster_settings().await;
    let settings = settings.context("cannot list the rules")?;
    let cluster = admin.get_cluster().await;
    let work = cluster
        .context("cannot get the cluster's status")?
        .placement;
    let mut unmet = work.map(|work| work.unmet).unwrap_or_default();
    // Unmet goals without a rule come from other settings. `carillon admin status` shows them.
    unmet.retain(|goal| !goal.rule.is_empty());
    if output == Output::Json {
        let rules: Vec<Value> = settings.rules.iter().map(to_value).collect();
        let unmet: Vec<Value> = unmet.iter().map(to_value).collect();
        return Ok(output::json(&json!({ "rules": rules, "unmet": unmet }))?);
    }

    // `None` asks for all shards.
    let shards = admin.list_shards(None).await;
    let shards = shards.context("cannot list the shards")?;
    let columns = [
        "rule",
        "subject",
        "slot",
        "shard",
        "nodes",
        "isolate",
        "exclusive",
        "manager",
    ];
    let mut table = output::table(&columns);
    for rule in &settings.rules {
        let shard = shards.iter().find(|shard| shard.rules.contains(&rule.name));
        let nodes: Vec<String> = rule.node_ids.iter().map(u64::to_string).collect();
        table.add_row([
            format::printable(&rule.name),
            format::printable(&match &rule.subject {
                Some(Subject::ConversationId(id)) => format!("conversation {id}"),
                Some(Subject::UserId(id)) => format!("user {id}"),
                None => "-".to_owned(),
            }),
            rule.slot.to_string(),
            shard.map_or_else(|| "-".to_owned(), |shard| shard.shard_id.to_string()),
            if nodes.is_empty() {
                "any".to_owned()
            } else {
                nodes.join(" ")
            },
            rule.isolate.to_string(),
            rule.exclusive.to_string(),
            placement::manager_cell(&settings, |one| one.rules.contains(&rule.name)),
        ]);
    }
    output::show(&table)?;

    for goal in &unmet {
        let line = format!("rule {} is not met: {}", goal.rule, goal.reason);
        output::line(&format::printable(&line))?;
    }
    Ok(())
}
