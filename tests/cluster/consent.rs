//! What users with a token may do to strangers, and what only application backends may.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use carillon_auth::keys::Scope;
use carillon_client::{Client, ClientError, ConversationId, proto as v1, text};
use carillon_core::consent::RECENT_GROUPS_MAX;
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions};

const CONFIG: &str = r#"
[clients]
reserved_kinds = ["support_team"]
reserved_prefixes = ["general"]
"#;
/// The default of `clients.new_contacts_per_day`.
const BUDGET: usize = 50;

fn add_contact(user: &str) -> v1::AddContactRequest {
    v1::AddContactRequest {
        user_id: user.to_owned(),
        message: String::new(),
    }
}

/// The reason of a rejected call, and the limit that it names.
fn rejected<T>(outcome: Result<T, ClientError>) -> Result<String> {
    let error = outcome.err().context("the call was allowed")?;
    let rejection = error.api_error().context("the cluster did not answer")?;
    let limit = rejection.metadata.get("limit").map_or("", String::as_str);
    Ok(format!("{} {limit}", rejection.reason)
        .trim_end()
        .to_owned())
}

#[tokio::test]
async fn budget_consent_and_reserved_ids_bind_users_but_not_backends() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let key = secured.server(&[Scope::ChatWrite])?;
    let cluster = Cluster::start(ClusterOptions {
        secured: Some(secured.clone()),
        extra_config: CONFIG.to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    let client = |user: &str, secret: String| {
        let builder = Client::builder(cluster.client_addresses()).user(user);
        builder.credentials(secured.anonymous().token(secret))
    };
    let ann = client("ann", secured.token("ann")?).api()?;
    let bob = client("bob", secured.token("bob")?).api()?;
    let backend = client("ann", key).api()?;
    let to = |other| ConversationId::direct("ann", other);
    let spent = "QUOTA_REACHED new_contacts_per_day";

    let strangers: Vec<String> = (0..=BUDGET).map(|number| format!("u{number}")).collect();
    let strangers: Vec<&str> = strangers.iter().map(String::as_str).collect();
    assert_eq!(
        rejected(ann.create_group(None, "", &strangers).await)?,
        spent
    );
    let id = || Some("club".into());
    ann.create_group(id(), "", &strangers[..BUDGET - 2]).await?;
    for _attempt in 0..2 {
        ann.send_with_id(to("cy"), "first", text("hello")).await?;
        ann.call(add_contact("di")).await?;
    }
    assert_eq!(rejected(ann.send(to("ed"), text("hello")).await)?, spent);
    assert_eq!(rejected(ann.call(add_contact("ed")).await)?, spent);
    assert_eq!(rejected(ann.add_members("club", &["ed"]).await)?, spent);
    let stream = client("ann", secured.token("ann")?)
        .device("phone")
        .connect()
        .await?;
    assert_eq!(rejected(stream.send(to("ed"), text("hello")).await)?, spent);

    // Each person counts once, and an answer is free.
    stream.send(to("u0"), text("hello")).await?;
    ann.add_members("club", &["cy", "di"]).await?;
    bob.send(to("bob"), text("hello")).await?;
    ann.send(to("bob"), text("hello")).await?;

    let closed = v1::UserSettings {
        can_message: v1::Who::Nobody.into(),
        can_add: v1::Who::Nobody.into(),
        ..Default::default()
    };
    client("ed", secured.token("ed")?)
        .api()?
        .call(v1::UpdateSettingsRequest {
            update: Some(closed),
        })
        .await?;
    for _group in 0..RECENT_GROUPS_MAX {
        bob.create_group(None, "", &["ed"]).await?;
    }
    assert_eq!(
        rejected(bob.create_group(None, "", &["ed"]).await)?,
        "QUOTA_REACHED invitations_per_week"
    );
    backend.send(to("ed"), text("hello")).await?;
    assert_eq!(
        backend.add_members("club", &["ed", "flo"]).await?.added_ids,
        ["ed", "flo"]
    );

    let team = v1::ConversationKind::SupportTeam;
    let general = || Some("General-2".into());
    assert_eq!(
        rejected(ann.create_group(general(), "", &[]).await)?,
        "NOT_ALLOWED"
    );
    assert_eq!(
        rejected(ann.create_conversation(team, None, "", &[]).await)?,
        "NOT_ALLOWED"
    );
    backend
        .create_conversation(team, general(), "", &[])
        .await?;
    assert_eq!(
        rejected(bob.create_group(general(), "", &[]).await)?,
        "NOT_ALLOWED"
    );
    Ok(())
}
