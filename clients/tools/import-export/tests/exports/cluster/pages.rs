//! Runs the examples of docs/backend/import-export.md, and checks what the page promises.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use carillon_client::{BackendClient, Credentials, proto as v1};
use carillon_import_export::Omission;
use serde_json::json;

use super::{Cluster, PROGRAM, left_out, messages};

const PAGE: &str = include_str!("../../../../../../docs/backend/import-export.md");

/// Runs all commands of the page, except those of other programs, and those that need tenants.
fn run_page(cluster: &Cluster) -> Result<()> {
    let blocks = PAGE.split("```sh\n").skip(1);
    let blocks = blocks.filter_map(|rest| rest.split("```").next());
    let lines = blocks.flat_map(str::lines).map(str::trim);
    let is_run = |line: &&str| !line.starts_with("duckdb") && !line.contains("--tenant");
    let lines: Vec<&str> = lines.filter(is_run).collect();
    let programs = Path::new(PROGRAM).parent().context("no directory")?;
    let output = Command::new("sh")
        .args(["-exc", &lines.join("\n")])
        .current_dir(cluster.directory.path())
        .env(
            "PATH",
            format!("{}:{}", programs.display(), std::env::var("PATH")?),
        )
        .env("CARILLON_ENDPOINTS", &cluster.address)
        .output()?;
    assert!(output.status.success(), "{output:?}");
    Ok(())
}

pub(super) async fn examples_keep_the_meaning(cluster: &Cluster) -> Result<()> {
    const GENERAL: &str = "acme.general";
    run_page(cluster)?;
    let (alice, carol) = (cluster.api("alice")?, cluster.api("carol")?);
    let history = messages(&carol, GENERAL).await?;
    let [welcome] = &history[..] else {
        panic!("the new colleague reads {history:?}");
    };
    assert_eq!(welcome.edited_at_ms, 1_700_000_030_000);
    assert!(welcome.annotations.as_ref().is_some_and(|all| all.pinned));
    let request = v1::ListReactionsRequest {
        conversation_id: GENERAL.to_owned(),
        seq: welcome.seq,
        reaction: "🎉".to_owned(),
        ..Default::default()
    };
    let reactor = carol
        .call(request)
        .await?
        .users
        .pop()
        .context("no reaction")?;
    assert_eq!(
        (&*reactor.user_id, reactor.reacted_at_ms),
        ("bob", 1_700_000_060_000)
    );
    let request = v1::UpdateConversationStateRequest {
        conversation_id: GENERAL.to_owned(),
        ..Default::default()
    };
    let state = alice.call(request).await?.state.context("no state")?;
    assert!(state.pinned && state.unread == 0, "{state:?}");

    // A repeated import does not ban a user again whom an admin has reactivated.
    let backend = BackendClient::new(
        std::slice::from_ref(&cluster.address),
        Credentials::default(),
    )?;
    let is_banned = async || {
        let user_ids = vec!["bob".to_owned()];
        let users = backend.call(v1::GetUsersRequest { user_ids }).await?.users;
        anyhow::Ok(users[0].restriction.is_some())
    };
    assert!(is_banned().await?);
    let file = cluster.directory.path().join("import.jsonl");
    assert_eq!(cluster.import("mattermost", &file)?["left_out"], json!({}));
    let user_id = "bob".to_owned();
    backend.call(v1::ReactivateUserRequest { user_id }).await?;
    let report = cluster.import("mattermost", &file)?;
    assert_eq!(left_out(&report, Omission::Deactivation), 1, "{report:#}");
    assert!(!is_banned().await?);
    Ok(())
}

pub(super) fn unreadable_messages_change_the_exit_code(cluster: &Cluster) -> Result<()> {
    let no_time = json!({"id": 1, "date": "yesterday", "from_id": "user1", "text": "hi"});
    let no_text = json!({"id": 1, "date": 1, "from_id": "user1", "body": "hi"});
    for (message, what) in [(no_time, Omission::NoTime), (no_text, Omission::NoText)] {
        let chat = json!({"id": 9, "type": "private_group", "messages": [message]});
        let file = cluster.file("odd.json", chat.to_string())?;
        let report = cluster.import_incomplete("telegram", &file)?;
        assert_eq!(left_out(&report, what), 1, "{report:#}");
    }
    Ok(())
}
