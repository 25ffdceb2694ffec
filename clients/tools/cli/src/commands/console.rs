//! `carillon console`: a link that signs in to the web console.
//!
//! An operator who can make admin calls gets a token that works once, briefly, and only at the node
//! that has issued it. So the link needs no identity provider.

use anyhow::Context as _;
use carillon_client::AdminClient;
use carillon_client::admin_proto::CreateConsoleLinkRequest;
use clap::Args;
use serde_json::json;

use crate::arguments::{Cluster, Output};
use crate::commands::admin::AdminActor;
use crate::output;

#[derive(Debug, Args)]
pub struct ConsoleArguments {
    /// Address at which you reach that node's console
    ///
    /// For example `https://localhost:7700` behind a tunnel. Only the node that answers accepts the
    /// link, so name one --endpoint.
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    actor: AdminActor,
}

pub async fn run(
    arguments: ConsoleArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    // A link is valid only at its node, and `--url` leads to the given one.
    let admin = match arguments.url {
        Some(_) => arguments.actor.client(cluster)?,
        None => arguments.actor.connect(cluster, output).await?,
    };
    print_link(&admin, arguments.url.as_deref(), output).await?;
    Ok(())
}

/// Creates a link, prints it and returns it. `url` replaces the console's address, for example
/// with that of a forwarded port. It must lead to the node that `admin` calls.
pub async fn print_link(
    admin: &AdminClient,
    url: Option<&str>,
    output: Output,
) -> anyhow::Result<String> {
    let created = admin.call(CreateConsoleLinkRequest {}).await;
    let created = created.context("cannot create a link to the console")?;
    let base = url.unwrap_or(&created.url).trim_end_matches('/');
    // The token is empty in development mode, which needs no login. Browsers do not send the part
    // after `#` in their requests.
    let link = match created.token.as_str() {
        "" => format!("{base}/"),
        token => format!("{base}/#/login/{token}"),
    };
    let (node_id, expires_at_ms) = (created.node_id, created.expires_at_ms);
    let value = json!({ "link": link, "node_id": node_id, "expires_at_ms": expires_at_ms });
    output::result(output, &link, &value)?;
    if output == Output::Table && !created.token.is_empty() {
        output::note(&format!(
            "Open this link within a minute. It signs you in once, at node {node_id}."
        ))?;
    }
    Ok(link)
}
