//! What a user could not do before an export, the user cannot do after its import.

use anyhow::{Context as _, Result};
use carillon_client::{BackendClient, Credentials, proto as v1, text};
use carillon_import_export::Omission;
use carillon_proto::json::from_value;
use serde_json::json;

use super::{Cluster, left_out, texts};

macro_rules! call {
    ($api:expr, $request:ident, $fields:tt) => {
        $api.call(from_value::<v1::$request>(json!($fields))?).await
    };
}

pub(super) async fn export_widens_no_access(source: &Cluster, target: &Cluster) -> Result<()> {
    let una = source.api("una")?;
    una.create_group(Some("gang".into()), "Gang", &["troll", "spammer"])
        .await?;
    call!(una, UpdateConversationRequest, {"conversation_id": "gang", "update": {
        "join_rule": "JOIN_RULE_PUBLIC", "history_visibility": "HISTORY_VISIBILITY_FROM_JOIN"}})?;
    una.create_conversation(v1::ConversationKind::Room, Some("yard".into()), "Yard", &[])
        .await?;
    // The ban of a user who has left is in no timeline.
    call!(source.api("troll")?, RemoveMembersRequest, {"conversation_id": "gang", "member_ids": ["troll"]})?;
    for id in ["gang", "yard"] {
        call!(una, RemoveMembersRequest, {"conversation_id": id, "member_ids": ["troll"], "ban_seconds": 86_400})?;
    }
    for (words, user) in [("one", "vic"), ("two", "wes"), ("three", "xia")] {
        una.send("gang", text(words)).await?;
        una.add_members("gang", &[user]).await?;
        // The import cannot add a member between two messages of the same millisecond.
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
    call!(una, UpdateMemberRequest, {"conversation_id": "gang", "member_id": "wes", "role": "MEMBER_ROLE_OWNER"})?;
    call!(source.api("wes")?, UpdateMemberRequest, {"conversation_id": "gang", "member_id": "una", "role": "MEMBER_ROLE_MEMBER"})?;
    una.send("posts:una", text("for all but one")).await?;
    call!(una, BlockUserRequest, {"user_id": "troll"})?;
    call!(una, UpdateSettingsRequest, {"update": {"presence": false}})?;
    let backend = BackendClient::new(
        std::slice::from_ref(&source.address),
        Credentials::default(),
    )?;
    backend.ban_user("spammer", None, "spam").await?;

    let file = source.file("gang.jsonl", "")?;
    let report = source.run(
        &["export", "--as", "una", "gang", "yard", "posts:una", "--to"],
        &file,
    )?;
    assert_eq!(left_out(&report, Omission::Bans), 0, "{report:#}");
    let (una, troll) = (target.api("una")?, target.api("troll")?);
    for _ in 0..2 {
        assert_eq!(target.import("jsonl", &file)?["left_out"], json!({}));
        for (first, user) in ["una", "vic", "wes", "xia"].into_iter().enumerate() {
            assert_eq!(
                texts(&target.api(user)?, "gang").await?,
                ["one", "two", "three"][first..],
                "{user}"
            );
        }
        let mut members = call!(una, ListMembersRequest, {"conversation_id": "gang"})?.members;
        members.retain(|member| member.role() != v1::MemberRole::Member);
        assert_eq!((members.len(), members[0].user_id.as_str()), (1, "wes"));
        assert!(call!(troll, JoinConversationRequest, {"conversation_id": "gang"}).is_err());
        assert!(una.add_members("gang", &["troll"]).await.is_err());
        assert!(texts(&target.api("guest")?, "yard").await.is_ok());
        for id in ["gang", "yard", "posts:una"] {
            assert!(texts(&troll, id).await.is_err(), "{id}");
        }
        assert!(texts(&target.api("spammer")?, "gang").await.is_err());
        let settings = una.call(v1::GetSettingsRequest {}).await?.settings;
        assert_eq!(settings.context("no settings")?.presence, Some(false));
    }

    call!(target.api("guest")?, JoinConversationRequest, {"conversation_id": "gang"})?;

    // The imported ban is in no timeline, and the next export has it, too.
    target.run(&["export", "--as", "una", "gang", "--to"], &file)?;
    assert!(std::fs::read_to_string(&file)?.contains(r#""banned_until_ms":{"troll":"#));

    // Una is no admin of the group, so her own view has no bans.
    let own_view = ["export", "--as", "una", "--own-view", "gang"];
    let report = source.run(&[&own_view[..], &["--to"]].concat(), &file)?;
    assert_eq!(left_out(&report, Omission::Bans), 1, "{report:#}");
    assert!(std::fs::read_to_string(&file)?.contains("JOIN_RULE_INVITE"));
    source.run(&[&own_view[..], &["--ignore-bans", "--to"]].concat(), &file)?;
    let exported = std::fs::read_to_string(&file)?;
    assert!(exported.contains("JOIN_RULE_PUBLIC"));
    // It has neither the block of an outsider nor a permissive default.
    assert!(!exported.contains("troll") && !exported.contains("WHO_EVERYONE"));
    withheld_messages_stay_withheld(source, target).await
}

async fn withheld_messages_stay_withheld(source: &Cluster, target: &Cluster) -> Result<()> {
    let (zed, file) = (source.api("zed")?, source.file("zed.jsonl", "")?);
    for (user, is_own_view) in [("yan", false), ("yul", true)] {
        let id = format!("direct:{user},zed");
        let id = id.as_str();
        source.api(user)?.send(id, text("hello")).await?;
        zed.send(id, text("before")).await?;
        call!(source.api(user)?, BlockUserRequest, {"user_id": "zed", "block_mode": "BLOCK_MODE_SHADOW"})?;
        zed.send(id, text("withheld")).await?;
        let mut arguments = vec!["export", "--as", "zed", id];
        arguments.extend(is_own_view.then_some("--own-view"));
        arguments.push("--to");
        source.run(&arguments, &file)?;
        assert_eq!(
            std::fs::read_to_string(&file)?.contains("BLOCK_MODE"),
            !is_own_view
        );
        for _ in 0..2 {
            assert_eq!(target.import("jsonl", &file)?["left_out"], json!({}));
        }
        let all = ["hello", "before", "withheld"];
        assert_eq!(texts(&target.api("zed")?, id).await?, all);
        if !is_own_view {
            target.api("zed")?.send(id, text("still blocked")).await?;
        }
        let seen = if is_own_view { 1 } else { 2 };
        assert_eq!(texts(&target.api(user)?, id).await?, all[..seen]);
    }
    Ok(())
}
