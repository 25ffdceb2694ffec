//! The posts of a user in an export and an import.

use anyhow::{Context as _, Result};
use carillon_client::{proto as v1, text};
use carillon_import_export::Omission;
use carillon_proto::json::from_value;
use serde_json::json;

use super::{Cluster, left_out, texts};

pub(super) async fn posts_come_back_with_their_followers(
    source: &Cluster,
    target: &Cluster,
) -> Result<()> {
    const POSTS: &str = "posts:pia";
    let pia = source.api("pia")?;
    let rule = json!({"conversation_id": POSTS, "update": {"join_rule": "JOIN_RULE_ON_REQUEST"}});
    let rule: v1::UpdateConversationRequest = from_value(rule)?;
    pia.call(rule).await?;
    let user_ids = vec!["fan".to_owned(), "fickle".to_owned()];
    pia.call(v1::AddFollowersRequest { user_ids }).await?;
    pia.send(POSTS, text("first light")).await?;
    let file = source.file("posts.jsonl", "")?;
    source.run(&["export", "--as", "pia", "--to"], &file)?;

    let report = target.import("jsonl", &file)?;
    assert_eq!(report["left_out"], json!({}), "{report:#}");
    let user_id = "pia".to_owned();
    let fickle = target.api("fickle")?;
    fickle.call(v1::UnfollowRequest { user_id }).await?;
    let report = target.import("jsonl", &file)?;
    assert_eq!(left_out(&report, Omission::MemberNotAdded), 1, "{report:#}");

    let (fan, user_id) = (target.api("fan")?, "pia".to_owned());
    let author = fan.call(v1::GetAuthorRequest { user_id }).await?.author;
    let author = author.context("no author")?;
    assert_eq!(
        (author.join_rule(), author.follower_count, author.state()),
        (v1::JoinRule::OnRequest, 1, v1::FollowState::Following)
    );
    assert_eq!(texts(&fan, POSTS).await?, ["first light"]);
    assert!(texts(&fickle, POSTS).await.is_err());
    Ok(())
}
