//! The export of a tenant.

use anyhow::Result;
use carillon_client::text;
use serde_json::json;

use super::{Cluster, messages};

const WITH_TENANTS: [(&str, &str); 1] = [("CARILLON_NODE__CLUSTER__TENANT_SEPARATOR", ".")];
const EXPORT: [&str; 4] = ["export", "--tenant", "acme", "--to"];

#[tokio::test(flavor = "multi_thread")]
async fn export_of_a_tenant_has_each_message_once_and_continues_at_its_position() -> Result<()> {
    let source = Cluster::with_env(&WITH_TENANTS)?;
    for tenant in ["acme", "acme2"] {
        let [ann, bob, cy, team] = ["ann", "bob", "cy", "team"].map(|id| format!("{tenant}.{id}"));
        let api = source.api(&ann)?;
        api.create_group(Some(team.as_str().into()), "Team", &[&bob])
            .await?;
        api.send(team.as_str(), text("in the group")).await?;
        api.send(format!("posts:{ann}").as_str(), text("a post"))
            .await?;
        source
            .api(&bob)?
            .send(format!("@{cy}").as_str(), text("without Ann"))
            .await?;
    }
    let file = source.file("acme.jsonl", "")?;
    assert_eq!(source.run(&EXPORT, &file)?["messages"], 3);
    let whole = std::fs::read_to_string(&file)?;
    assert!(!whole.contains("acme2."), "{whole}");

    // An export has ended after the conversations, in the middle of a line.
    let length = whole
        .find("without Ann")
        .max(whole.find("a post"))
        .max(whole.find("in the group"));
    let length = length
        .and_then(|at| Some(at + whole[at..].find('\n')? + 1))
        .unwrap_or(0);
    let position = json!({
        "tenant": "acme", "length": length, "is_at_users": true, "page_token": "", "messages": 3,
        "files": 0, "has_lost_messages": false,
    });
    source.file("acme.jsonl", &whole[..length + 5])?;
    let stored = source.file("acme.jsonl.progress", position.to_string())?;
    assert_eq!(source.run(&EXPORT, &file)?["messages"], 3);
    assert_eq!(std::fs::read_to_string(&file)?, whole);
    assert!(!stored.exists());

    let target = Cluster::with_env(&WITH_TENANTS)?;
    target.import("jsonl", &file)?;
    for id in ["acme.team", "posts:acme.ann", "@acme.cy"] {
        assert_eq!(
            messages(&target.api("acme.bob")?, id).await?.len(),
            1,
            "{id}"
        );
    }
    Ok(())
}
