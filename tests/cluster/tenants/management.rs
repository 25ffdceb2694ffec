//! A tenant is limited, measured, suspended and erased, and its neighbour notices nothing.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_auth::api_keys::{Scope, make};
use carillon_client::{BackendClient, Client, ClientError, Credentials};
use carillon_proto::json::from_value;
use carillon_proto::v1::{self, ErasureState};
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions, RESTART_LIMIT};
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use serde_json::{Value, json};

use super::options;
use crate::backup::{address, try_backup};
use crate::erasure::markers::{MARKER, marked_files};
use crate::erasure::{erase, is_in};
use crate::tiers::{admin, api};

/// Time limit until all nodes know a change of a tenant, or have reported its usage.
const SYNC_LIMIT: Duration = Duration::from_secs(30);
const ERASED_LIMIT: Duration = Duration::from_secs(180);
const NEIGHBOUR_SAID: &str = "the neighbour keeps this text";

/// The reason of an error; empty for a success.
fn reason<T>(answer: Result<T, ClientError>) -> String {
    let of_error = |error: ClientError| {
        error
            .reason()
            .map_or_else(|| error.to_string(), str::to_owned)
    };
    answer.err().map(of_error).unwrap_or_default()
}

fn backend(cluster: &Cluster) -> Result<BackendClient> {
    Ok(BackendClient::new(
        &cluster.client_addresses(),
        Credentials::default(),
    )?)
}

async fn update(backend: &BackendClient, request: Value) -> Result<()> {
    let request: v1::UpdateTenantRequest = from_value(request)?;
    backend.call(request).await?;
    Ok(())
}

async fn get(cluster: &Cluster, tenant: &str, with_counts: bool) -> Result<v1::GetTenantResponse> {
    let tenant = tenant.to_owned();
    Ok(backend(cluster)?
        .call(v1::GetTenantRequest {
            tenant,
            with_counts,
        })
        .await?)
}

/// Lets Ann write a text into her profile, a group with its name, a direct conversation, a thread, her posts
/// and a draft.
async fn populate(cluster: &Cluster, tenant: &str, text: &str) -> Result<()> {
    let [ann, bob, team] = ["ann", "bob", "team"].map(|id| format!("{tenant}.{id}"));
    let chat = api(cluster, &ann)?;
    let profile: v1::UpdateProfileRequest = from_value(json!({"update": {"name": text}}))?;
    chat.call(profile).await?;
    chat.create_group(Some(team.as_str().into()), text, &[&bob])
        .await?;
    let direct = rpc::direct_id(&ann, &bob);
    for id in [
        &team,
        &direct,
        &rpc::thread_id(&direct, 1),
        &format!("posts:{ann}"),
    ] {
        chat.call(rpc::send_request(id, "m1", rpc::text(text)))
            .await?;
    }
    let draft: v1::UpdateConversationStateRequest =
        from_value(json!({"conversation_id": team, "draft": {"text": text}}))?;
    chat.call(draft).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_key_is_filtered_limited_and_banned_like_its_users() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let (of_app, app_entry) = make("app", &Scope::ALL)?;
    let (of_acme, acme_entry) = make("acme", &[Scope::ChatWrite])?;
    let (of_beta, beta_entry) = make("beta", &[Scope::ChatWrite])?;
    secured.set_api_keys(&format!(
        "{app_entry}{acme_entry}tenant = 'acme'\n{beta_entry}tenant = 'beta'\n"
    ))?;
    let cluster = Cluster::start(ClusterOptions {
        secured: Some(secured.clone()),
        extra_config: "\n[clients]\ntenant_streams_max = 2\n".to_owned(),
        ..options(Some("."))
    })
    .await?;
    let key = |secret: &str| secured.anonymous().token(secret);
    let client = |secret: &str, user: &str| {
        Client::builder(cluster.client_addresses())
            .user(user)
            .credentials(key(secret))
    };
    let send = async |secret: &str, user: &str, to: &str, text: &str| -> Result<String> {
        let request = rpc::send_request(to, &rand::random::<u64>().to_string(), rpc::text(text));
        Ok(reason(client(secret, user).api()?.call(request).await))
    };
    let app = BackendClient::new(&cluster.client_addresses(), key(&of_app))?;

    assert_eq!(send(&of_acme, "acme.ann", "@acme.bob", "hi").await?, "");
    assert_eq!(
        send(&of_acme, "acme2.ann", "@acme2.bob", "hi").await?,
        "NOT_ALLOWED"
    );
    assert_eq!(
        send(&of_acme, "acme.ann", "broadcast:everyone", "hi").await?,
        "INSUFFICIENT_ROLE"
    );

    let filters: v1::UpdateFiltersRequest =
        from_value(json!({"filters": [{"word": "jackpot", "action": "REJECT"}]}))?;
    app.call(filters).await?;
    eventually(SYNC_LIMIT, async || {
        let sent = send(&of_acme, "acme.ann", "@acme.bob", "jackpot").await?;
        ensure!(sent == "REJECTED_BY_FILTER", "{sent}");
        Ok(())
    })
    .await?;

    app.ban_user("acme.ann", None, "spam").await?;
    assert_eq!(
        send(&of_acme, "acme.ann", "@acme.bob", "hi").await?,
        "BANNED"
    );
    let customer = BackendClient::new(&cluster.client_addresses(), key(&of_acme))?;
    let user_id = "acme.ann".to_owned();
    assert_eq!(
        reason(customer.call(v1::ReactivateUserRequest { user_id }).await),
        "NOT_ALLOWED"
    );

    // The key cannot take the streams of another tenant. An SDK retries a rejected stream.
    let _open = [
        client(&of_acme, "acme.u1").connect().await?,
        client(&of_acme, "acme.u2").connect().await?,
    ];
    let third = tokio::time::timeout(
        Duration::from_secs(2),
        client(&of_acme, "acme.u3").connect(),
    );
    ensure!(
        !matches!(third.await, Ok(Ok(_))),
        "the tenant has a third stream"
    );
    client(&of_beta, "beta.u1").connect().await?;

    // A suspension stops the tenant's key, but not that of the app.
    update(&app, json!({"tenant": "acme", "suspended": true})).await?;
    assert_eq!(
        send(&of_acme, "acme.bob", "@acme.cy", "hi").await?,
        "BANNED"
    );
    assert_eq!(send(&of_app, "acme.bob", "@acme.cy", "hi").await?, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn budgets_and_suspension_of_a_tenant_apply_on_all_nodes_and_spare_its_neighbour()
-> Result<()> {
    let cluster = Cluster::start(ClusterOptions {
        nodes: 2,
        ..options(Some("."))
    })
    .await?;
    let [first, second] = [1, 2].map(|node| cluster.node(node).addresses().client.clone());
    let app = BackendClient::new(std::slice::from_ref(&first), Credentials::default())?;
    let (mut ann, _) = Session::open(&first, "acme.ann", "phone", None).await?;
    let (mut bob, _) = Session::open(&second, "acme.bob", "phone", None).await?;
    let (mut eve, _) = Session::open(&first, "beta.eve", "phone", None).await?;

    // The burst has ten messages.
    update(
        &app,
        json!({"tenant": "acme", "budgets": {"sends_per_s": 1, "streams_max": 1}}),
    )
    .await?;
    ensure!(
        Session::open(&first, "acme.cy", "phone", None)
            .await
            .is_err()
    );
    let mut error = None;
    for number in 0..100 {
        eve.say("@beta.joe", &format!("m{number}"), "hi").await?;
        error = error.or(ann
            .say("@acme.bob", &format!("m{number}"), "hi")
            .await
            .err());
    }
    ensure!(
        format!("{error:?}").contains("tenant_sends_per_s"),
        "{error:?}"
    );

    // Ann has used up the bytes of the day on the other node.
    update(
        &app,
        json!({"tenant": "acme", "budgets": {"stored_bytes_per_day": 2_000}}),
    )
    .await?;
    eventually(SYNC_LIMIT, async || {
        let (mut cy, _) = Session::open(&second, "acme.cy", "phone", None).await?;
        let error = cy.say("@acme.ann", "m1", "hi").await.err();
        ensure!(
            format!("{error:?}").contains("tenant_stored_bytes_per_day"),
            "{error:?}"
        );
        Ok(())
    })
    .await?;
    // A new user cannot store more either, but can protect themselves.
    let dan = Client::builder([second.clone()]).user("acme.dan").api()?;
    let group: v1::CreateConversationRequest = from_value(json!({"request_id": "r"}))?;
    ensure!(reason(dan.call(group).await) == "QUOTA_REACHED");
    let block = json!({"user_id": "acme.cy", "block_mode": "BLOCK_MODE_REJECT"});
    dan.call(from_value::<v1::BlockUserRequest>(block)?).await?;

    update(
        &app,
        json!({"tenant": "acme", "budgets": {}, "suspended": true}),
    )
    .await?;
    ann.end(SYNC_LIMIT).await?;
    bob.end(SYNC_LIMIT).await?;
    ensure!(
        Session::open(&second, "acme.bob", "phone", None)
            .await
            .is_err()
    );
    eve.say("@beta.joe", "last", "hi").await?;
    update(&app, json!({"tenant": "acme", "suspended": false})).await?;
    let (mut ann, _) = Session::open(&first, "acme.ann", "phone", None).await?;
    ann.say("@acme.bob", "back", "hi").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backend_lists_tenants_with_their_users_and_usage() -> Result<()> {
    let cluster = Cluster::start(options(Some("."))).await?;
    populate(&cluster, "acme", "hi").await?;
    populate(&cluster, "acme2", "hi").await?;
    let app = backend(&cluster)?;
    // This tenant has made no call, so it has no record.
    let quiet: v1::UpdateUsersRequest =
        from_value(json!({"users": [{"user_id": "quiet.al", "update": {"name": "Al"}}]}))?;
    app.call(quiet).await?;
    let _stream = Session::open(
        &cluster.node(1).addresses().client,
        "acme.bob",
        "phone",
        None,
    )
    .await?;

    let (mut names, mut request) = (Vec::new(), v1::ListTenantsRequest::default());
    request.page_size = 2;
    for _ in 0..2 {
        let page = app.call(request.clone()).await?;
        names.extend(page.tenants.into_iter().map(|tenant| tenant.name));
        request.page_token = page.next_page_token;
    }
    assert_eq!(names, ["acme", "acme2", "quiet"]);
    assert_eq!(request.page_token, "");

    eventually(SYNC_LIMIT, async || {
        let found = get(&cluster, "acme", true).await?;
        let counts = found.counts.context("no counts")?;
        let usage = found
            .tenant
            .and_then(|tenant| tenant.usage)
            .context("no usage")?;
        ensure!((counts.users, counts.conversations) == (2, 3), "{counts:?}");
        ensure!((usage.streams, usage.messages_total) == (1, 4), "{usage:?}");
        ensure!(usage.stored_bytes_total > 0, "{usage:?}");
        Ok(())
    })
    .await?;
    let users: v1::ListTenantUsersRequest = from_value(json!({"tenant": "acme"}))?;
    let profiles = app
        .call(users)
        .await?
        .users
        .into_iter()
        .filter_map(|user| user.profile);
    let mut ids = Vec::from_iter(profiles.map(|profile| profile.user_id));
    ids.sort();
    assert_eq!(ids, ["acme.ann", "acme.bob"]);
    ensure!(get(&cluster, "acme.com", false).await.is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_of_a_tenant_trims_only_its_direct_conversations() -> Result<()> {
    let cluster = Cluster::start(options(Some("."))).await?;
    let app = backend(&cluster)?;
    let direct = |tenant: &str| format!("direct:{tenant}.ann,{tenant}.bob");
    for tenant in ["acme", "beta"] {
        let old: v1::ImportMessagesRequest = from_value(json!({
            "conversation_id": direct(tenant), "first_seq": 1,
            "messages": [{
                "sender_id": format!("{tenant}.ann"), "client_message_id": "m1",
                "content": {"text": "of 2020"}, "sent_at_ms": 1_600_000_000_000_i64,
            }],
        }))?;
        app.call(old).await?;
    }
    let has_text = async |tenant: &str| -> Result<bool> {
        let bob = api(&cluster, &format!("{tenant}.bob"))?;
        let page = bob.call(rpc::list_request(&direct(tenant), None)).await?;
        Ok(format!("{page:?}").contains("of 2020"))
    };
    ensure!(has_text("acme").await?);
    update(&app, json!({"tenant": "acme", "retention_days": 30})).await?;
    eventually(SYNC_LIMIT, async || {
        ensure!(!has_text("acme").await?, "the old message is left");
        Ok(())
    })
    .await?;
    ensure!(has_text("beta").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_of_a_tenant_survives_a_crash_and_leaves_no_text_but_its_neighbour() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions {
        extra_config: "\n[search]\n[store]\nerasure_deadline = \"10s\"\n".to_owned(),
        ..options(Some("."))
    })
    .await?;
    populate(&cluster, "acme", MARKER).await?;
    populate(&cluster, "acme2", NEIGHBOUR_SAID).await?;
    let data = cluster.node(1).data_dir().to_owned();
    ensure!(!marked_files(&data)?.is_empty(), "no file has the marker");
    let neighbour = async |cluster: &Cluster| -> Result<String> {
        let (bob, mut seen) = (api(cluster, "acme2.bob")?, String::new());
        for id in [
            "acme2.team",
            "@acme2.ann",
            "thread:1,@acme2.ann",
            "posts:acme2.ann",
        ] {
            seen += &format!(
                "{:?}",
                bob.call(rpc::list_request(id, None)).await?.messages
            );
        }
        Ok(format!(
            "{seen}{:?}",
            bob.get_profiles(&["acme2.ann"]).await?
        ))
    };
    let before = neighbour(&cluster).await?;

    // A pattern is no user.
    let error = erase(&admin(&cluster)?, "acme.*", false).await.err();
    ensure!(format!("{error:?}").contains("EraseTenant"), "{error:?}");
    let user_id = "acme.*".to_owned();
    assert_eq!(
        reason(
            backend(&cluster)?
                .call(v1::EraseUserRequest { user_id })
                .await
        ),
        "INVALID_ID"
    );

    let tenant = "acme".to_owned();
    backend(&cluster)?
        .call(v1::EraseTenantRequest { tenant })
        .await?;
    let resumed = update(
        &backend(&cluster)?,
        json!({"tenant": "acme", "suspended": false}),
    )
    .await;
    ensure!(
        resumed.is_err(),
        "the suspension has ended during the erasure"
    );
    cluster.kill9(1).await?;
    cluster.restart(1).await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await?;
    eventually(ERASED_LIMIT, async || {
        let tenant = get(&cluster, "acme", false).await?.tenant;
        let erasure = tenant
            .and_then(|tenant| tenant.erasure)
            .context("no erasure")?;
        ensure!(erasure.state() == ErasureState::Finished, "{erasure:?}");
        Ok(())
    })
    .await?;

    // A backup also shows what compressed files have.
    let (left, store) = (marked_files(&data)?, tempfile::tempdir()?);
    ensure!(left.is_empty(), "these files have the marker: {left:?}");
    try_backup(&admin(&cluster)?, &address(&store), "later").await?;
    ensure!(is_in(store.path(), NEIGHBOUR_SAID)? && !is_in(store.path(), MARKER)?);
    assert_eq!(neighbour(&cluster).await?, before);
    let late = rpc::send_request("@acme.new2", "m1", rpc::text("hi"));
    assert_eq!(
        reason(api(&cluster, "acme.new")?.call(late).await),
        "BANNED"
    );
    Ok(())
}
