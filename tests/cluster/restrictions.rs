//! What the application backend can restrict: tokens, API keys and the fields of profiles.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_auth::api_keys::{Restrictions, Scope, make};
use carillon_client::{AdminClient, Api, BackendClient, Client, ClientError, Range, text};
use carillon_proto::admin::{ListAuditRecordsRequest, ProblemKind};
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions, since_epoch};
use serde_json::json;
use tokio::time::timeout;

/// Lifetime of the API key that expires. The cluster starts within it.
const KEY_LIFETIME: Duration = Duration::from_secs(30);
/// Maximum time until a client notices that its stream has ended.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);

struct Setup {
    cluster: Cluster,
    secured: Arc<ClusterCredentials>,
}

impl Setup {
    fn api(&self, user: &str, secret: &str) -> Result<Api> {
        let client = Client::builder(self.cluster.client_addresses()).user(user);
        Ok(client
            .credentials(self.secured.anonymous().token(secret))
            .api()?)
    }

    fn backend(&self, secret: &str) -> Result<BackendClient> {
        let credentials = self.secured.anonymous().token(secret);
        Ok(BackendClient::new(
            &self.cluster.client_addresses(),
            credentials,
        )?)
    }

    async fn connect(&self, node: u64, user: &str, secret: &str) -> Result<Client, ClientError> {
        let address = self.cluster.node(node).addresses().client.clone();
        let client = Client::builder(vec![address]).user(user);
        client
            .credentials(self.secured.anonymous().token(secret))
            .connect()
            .await
    }
}

/// The reason of an error; empty for a success.
fn reason<T>(answer: Result<T, ClientError>) -> String {
    answer.err().map_or_else(String::new, |error| {
        error
            .reason()
            .map_or_else(|| error.to_string(), str::to_owned)
    })
}

/// Waits until a client has stopped reconnecting, and returns the reason.
async fn final_reason(client: &Client, limit: Duration) -> Result<String> {
    let mut events = client.events().context("events")?;
    let ended = timeout(limit, async { while events.next().await.is_some() {} }).await;
    ended.with_context(|| format!("the stream of {} stays open", client.user()))?;
    Ok(reason(client.send("@bob", text("late")).await))
}

#[tokio::test(flavor = "multi_thread")]
async fn backend_restricts_tokens_api_keys_and_profiles() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let mut entries = String::new();
    let mut key = |name: &str, lines: &str| -> Result<String> {
        let (secret, entry) = make(name, &Scope::ALL)?;
        entries.extend([entry.as_str(), lines, "\n"]);
        Ok(secret)
    };
    let expiry = Restrictions {
        expires_at_s: Some((since_epoch() + KEY_LIFETIME).as_secs()),
        ..Restrictions::default()
    };
    let (full, brief) = (key("full", "")?, key("brief", &expiry.to_string())?);
    let of_bot = key("of-bot", "users = ['bot']")?;
    let of_shop = key("of-shop", "conversations = ['shop-*']")?;
    let of_both = key("of-both", "users = ['bot']\nconversations = ['shop-*']")?;
    let (of_users, entry) = make("of-users", &[Scope::Users])?;
    entries += &entry;
    secured.set_api_keys(&entries)?;
    let options = ClusterOptions {
        secured: Some(secured.clone()),
        extra_config: "\n[clients]\nlocked_profile_fields = ['attributes.role']\n".to_owned(),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let setup = Setup { cluster, secured };
    let expiring = setup.connect(1, "cy", &brief).await?;

    check_revocation(&setup, &setup.backend(&full)?).await?;
    check_locks(&setup, &setup.backend(&full)?).await?;
    check_bound_keys(&setup, &of_bot, &of_shop).await?;
    check_bound_imports(&setup.backend(&of_both)?).await;

    let problem = setup
        .cluster
        .wait_problem(|problem| problem.kind() == ProblemKind::ApiKeyExpiring);
    let message = problem.await?.message;
    assert!(
        message.contains("brief") && !message.contains("full"),
        "{message}"
    );
    let ended = final_reason(&expiring, KEY_LIFETIME + NOTICED_WITHIN).await?;
    assert_eq!(ended, "CREDENTIAL_INVALID");
    let late = setup.api("cy", &brief)?.get_profiles(&["bob"]).await;
    assert_eq!(reason(late), "CREDENTIAL_INVALID");
    check_records_of_denials(&setup, &of_bot, &of_users).await
}

/// Beyond 100 records, the denied calls of a key share one. The record of an expired key names it.
async fn check_records_of_denials(setup: &Setup, of_bot: &str, of_users: &str) -> Result<()> {
    let secured = &setup.secured;
    let first = vec![setup.cluster.node(1).addresses().client.clone()];
    let backend = BackendClient::new(&first, secured.anonymous().token(of_bot))?;
    let without_chats = BackendClient::new(&first, secured.anonymous().token(of_users))?;
    for number in 0..=100 {
        let search = v1::SearchRequest {
            conversation_id: format!("c{number}"),
            ..Default::default()
        };
        assert_eq!(reason(without_chats.call(search).await), "NOT_ALLOWED");
        let banned = backend.ban_user(&format!("u{number}"), None, "").await;
        assert_eq!(reason(banned), "NOT_ALLOWED");
    }
    let olga = secured.with(&secured.ca().issue("admin", "olga")?);
    let admin = AdminClient::with_credentials(&first, "", olga)?;
    eventually(NOTICED_WITHIN, async || {
        for (target, actor) in [
            ("many", "api-key/of-bot"),
            ("many", "api-key/of-users"),
            ("cluster", "api-key/brief"),
        ] {
            let request = ListAuditRecordsRequest {
                target: target.to_owned(),
                actor: actor.to_owned(),
                ..Default::default()
            };
            let records = admin.call(request).await?.records;
            ensure!(!records.is_empty(), "no record of {actor} for {target}");
        }
        Ok(())
    })
    .await
}

async fn check_revocation(setup: &Setup, backend: &BackendClient) -> Result<()> {
    let now_s = since_epoch().as_secs();
    let issued = |iat: u64| {
        setup.secured.sign(
            "one",
            &json!({"sub": "ann", "iat": iat, "exp": now_s + 3_600}),
        )
    };
    let (old, new, undated) = (
        issued(now_s - 60)?,
        issued(now_s - 10)?,
        setup.secured.token("ann")?,
    );
    let mut stolen = Vec::new();
    for node in setup.cluster.node_ids() {
        stolen.push(setup.connect(node, "ann", &old).await?);
    }
    let own = setup.connect(1, "ann", &new).await?;
    let request = v1::RevokeTokensRequest {
        user_id: "ann".to_owned(),
        issued_before_ms: i64::try_from((now_s - 30) * 1_000)?,
    };
    backend.call(request).await?;
    for token in [&old, &undated] {
        for node in setup.cluster.node_ids() {
            assert_eq!(
                reason(setup.connect(node, "ann", token).await),
                "TOKEN_EXPIRED"
            );
        }
        let sent = setup.api("ann", token)?.send("@bob", text("late")).await;
        assert_eq!(reason(sent), "TOKEN_EXPIRED");
    }
    for client in &stolen {
        assert_eq!(final_reason(client, NOTICED_WITHIN).await?, "TOKEN_EXPIRED");
    }
    let forged = format!(
        "{}.{}",
        new.rsplit_once('.').context("a token")?.0,
        old.rsplit_once('.').context("a token")?.1
    );
    assert_eq!(
        reason(setup.connect(1, "ann", &forged).await),
        "CREDENTIAL_INVALID"
    );
    for (token, last, accepted) in [
        (&new, "ban", true),
        (&old, "revocation", false),
        (&forged, "signature", false),
    ] {
        let token = token.clone();
        let checked = backend.call(v1::CheckTokenRequest { token }).await?;
        let name = checked.checks.last().map(|check| check.name.as_str());
        assert_eq!(
            (name, checked.accepted),
            (Some(last), accepted),
            "{checked:?}"
        );
    }
    let request = v1::ListRecentErrorsRequest {
        kind: v1::recent_error::Kind::Credential.into(),
        ..Default::default()
    };
    let errors = backend.call(request).await?.errors;
    assert!(
        errors
            .iter()
            .any(|error| error.message.contains("signature")),
        "{errors:?}"
    );
    assert!(
        errors.iter().any(|error| error.user_id == "ann"),
        "{errors:?}"
    );
    own.send("@bob", text("still here")).await?;
    backend.revoke_tokens("ann").await?;
    assert_eq!(final_reason(&own, NOTICED_WITHIN).await?, "TOKEN_EXPIRED");
    Ok(())
}

async fn check_locks(setup: &Setup, backend: &BackendClient) -> Result<()> {
    let eve = setup.api("eve", &setup.secured.token("eve")?)?;
    let set = async |update: &v1::ProfileUpdate| {
        let update = Some(update.clone());
        reason(eve.call(v1::UpdateProfileRequest { update }).await)
    };
    let staff = v1::ProfileUpdate {
        attributes: [("role".to_owned(), "staff".to_owned())].into(),
        ..Default::default()
    };
    let named = |name: &str| v1::ProfileUpdate {
        name: Some(name.to_owned()),
        ..Default::default()
    };
    assert_eq!(set(&staff).await, "PROFILE_FIELD_LOCKED");
    assert_eq!(set(&named("Eve")).await, "");
    let update = v1::UserUpdate {
        user_id: "eve".to_owned(),
        update: Some(staff),
        locked_fields: Some(v1::LockedFields {
            fields: vec!["name".to_owned()],
        }),
        ..Default::default()
    };
    let users = backend.update_users(vec![update]).await?;
    assert_eq!(users[0].locked_fields, ["name"]);
    assert_eq!(set(&named("Support")).await, "PROFILE_FIELD_LOCKED");
    Ok(())
}

async fn check_bound_keys(setup: &Setup, of_bot: &str, of_shop: &str) -> Result<()> {
    let (bot, shop) = (setup.api("bot", of_bot)?, setup.api("bot", of_shop)?);
    bot.create_group(Some("team".into()), "Team", &["bob"])
        .await?;
    shop.create_group(Some("shop-1".into()), "Shop", &["bob"])
        .await?;
    shop.send("shop-1", text("hello")).await?;
    setup.connect(1, "bot", of_bot).await?.close().await;
    let users = |id: &str| v1::GetUsersRequest {
        user_ids: vec!["bot".to_owned(), id.to_owned()],
    };
    let (manages_bot, manages_shop) = (setup.backend(of_bot)?, setup.backend(of_shop)?);
    manages_bot.call(users("bot")).await?;

    let search = v1::SearchRequest {
        query: "hello".to_owned(),
        ..Default::default()
    };
    let reasons = [
        reason(setup.api("bob", of_bot)?.get_profiles(&["bot"]).await),
        reason(setup.connect(1, "bob", of_bot).await),
        reason(bot.send("broadcast:everyone", text("hello")).await),
        reason(manages_bot.call(users("bob")).await),
        reason(manages_bot.ban_user("bob", None, "").await),
        reason(manages_bot.call(v1::SearchUsersRequest::default()).await),
        reason(manages_bot.call(search.clone()).await),
        reason(shop.list_messages("team", Range::newest(1)).await),
        reason(shop.send("@bob", text("hello")).await),
        reason(shop.list_conversations(1, "").await),
        reason(shop.call(search.clone()).await),
        reason(setup.connect(1, "bot", of_shop).await),
        reason(manages_shop.call(users("bot")).await),
        reason(manages_shop.call(search).await),
        reason(
            manages_shop
                .call(v1::ListDeadLettersRequest::default())
                .await,
        ),
    ];
    assert!(
        reasons.iter().all(|reason| reason == "NOT_ALLOWED"),
        "{reasons:?}"
    );
    Ok(())
}

/// A bound key imports reactions only for its users, and only into its conversations.
async fn check_bound_imports(backend: &BackendClient) {
    for (conversation, user, expected) in [
        ("shop-1", "bot", ""),
        ("shop-1", "bob", "NOT_ALLOWED"),
        ("team", "bot", "NOT_ALLOWED"),
    ] {
        let annotations = ["bot", user].map(|user| v1::ImportedAnnotation {
            seq: 2,
            user_id: user.to_owned(),
            reaction: Some("👍".to_owned()),
            ..Default::default()
        });
        let request = v1::ImportAnnotationsRequest {
            conversation_id: conversation.to_owned(),
            annotations: annotations.into(),
        };
        let answer = reason(backend.call(request).await);
        assert_eq!(answer, expected, "{user} in {conversation}");
    }
}
