//! The audit log of a cluster with authentication: what it records, and what it does when nodes die.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_auth::api_keys::Scope;
use carillon_client::{AdminClient, BackendClient, Client, ConversationId, Range, text};
use carillon_proto::admin::{AuditRecord, EraseUserRequest, ListAuditRecordsRequest};
use carillon_proto::v1;
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions};
use carillon_tests::{eventually, rpc};

const LIMIT: Duration = Duration::from_secs(30);
/// The text of messages and searches.
const CONTENT: &str = "marzipan";
const REASON: &str = "Prüfung 42";
/// The number of equal calls.
const CALLS: usize = 10;

/// All pages of the audit log.
async fn records(admin: &AdminClient, target: &str, actor: &str) -> Result<Vec<AuditRecord>> {
    let mut request = ListAuditRecordsRequest {
        target: target.to_owned(),
        actor: actor.to_owned(),
        page_size: 4,
        ..Default::default()
    };
    let mut all = Vec::new();
    loop {
        let page = admin.call(request.clone()).await?;
        all.extend(page.records);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(all);
        }
    }
}

/// A record as `actor method target result=calls`.
fn line(record: &AuditRecord) -> String {
    let mut line = format!("{} {} {}", record.actor, record.method, record.target);
    for result in &record.results {
        line += &format!(" {}={}", result.result, result.calls);
    }
    line
}

/// Makes calls of all kinds at node 1.
async fn make_calls(cluster: &Cluster, secured: &ClusterCredentials, key: &str) -> Result<()> {
    let first = vec![cluster.node(1).addresses().client.clone()];
    let as_alice = |credentials| {
        let client = Client::builder(first.clone()).user("alice");
        client.credentials(credentials)
    };
    let with_key = secured.anonymous().token(key).reason(REASON);
    let to_bob = ConversationId::direct("alice", "bob");
    let bot = as_alice(with_key.clone()).api()?;
    for number in 0..CALLS {
        bot.send(&to_bob, text(CONTENT)).await?;
        let guess = secured.anonymous().token(format!("carillon_{number}"));
        let stranger = as_alice(guess).api()?;
        ensure!(stranger.list_conversations(1, "").await.is_err());
    }
    bot.list_messages(&to_bob, Range::newest(1)).await?;
    bot.create_group(Some("club".into()), "", &[]).await?;
    bot.add_members("club", &["carol"]).await?;
    drop(as_alice(with_key.clone()).connect().await?);
    let backend = BackendClient::new(&first, with_key)?;
    let search = v1::SearchRequest {
        query: CONTENT.to_owned(),
        ..Default::default()
    };
    // The cluster has no search index. The attempt is recorded nevertheless.
    ensure!(backend.call(search).await.is_err());
    // So is an invalid import.
    let imported = vec![v1::ImportedMessage::default()];
    ensure!(
        backend
            .import_messages("archive", 1, imported)
            .await
            .is_err()
    );

    let of_alice = secured.anonymous().token(secured.token("alice")?);
    let alice = as_alice(of_alice).api()?;
    alice.list_messages(&to_bob, Range::newest(1)).await?;
    let of_eve = secured.anonymous().token(secured.token("eve")?);
    ensure!(as_alice(of_eve).connect().await.is_err());
    let viewer = secured.with(&secured.ca().issue("viewer", "vera")?);
    let viewer = AdminClient::with_credentials(&first, "", viewer)?;
    ensure!(records(&viewer, "", "").await.is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_recorded_before_they_run_and_repairs_need_no_quorum() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let key = secured.server(&[Scope::ChatWrite, Scope::Users])?;
    let options = ClusterOptions {
        shards: 2,
        secured: Some(secured.clone()),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(options).await?;
    let address = |id| vec![cluster.node(id).addresses().client.clone()];
    let olga = secured.with(&secured.ca().issue("admin", "olga")?);
    let admin = AdminClient::with_credentials(&address(3), "olga@desk", olga)?;
    let backend = BackendClient::new(&address(1), secured.anonymous().token(&key))?;
    make_calls(&cluster, &secured, &key).await?;

    let expected = [
        "api-key/tests Chat.SendMessage user/alice OK=10",
        "api-key/tests Chat.ListMessages user/alice OK=1",
        "api-key/tests Chat.ListMessages conversation/direct:alice,bob OK=1",
        "api-key/tests Chat.AddMembers conversation/club OK=1",
        "api-key/tests Chat.Connect user/alice OK=",
        "api-key/tests Backend.SearchMessages cluster ",
        "api-key/tests Backend.ImportMessages conversation/archive ",
        "unauthenticated Chat.ListConversations cluster CREDENTIAL_INVALID=10",
        "user/eve Chat.Connect user/alice NOT_ALLOWED=1",
        "viewer/vera Admin.ListAuditRecords cluster NOT_ALLOWED=1",
        "admin/olga Admin.ListAuditRecords cluster",
    ];
    let all = eventually(LIMIT, async || {
        let all = records(&admin, "", "").await?;
        let lines: Vec<String> = all.iter().map(line).collect();
        for start in expected {
            let found = lines.iter().filter(|line| line.starts_with(start)).count();
            ensure!(found == 1, "{found} times {start:?} in {lines:#?}");
        }
        Ok(all)
    })
    .await?;
    ensure!(all.iter().all(|record| record.actor != "user/alice"));
    for record in records(&admin, "", "tests").await? {
        ensure!(record.actor == "api-key/tests", "{record:?}");
        let has_origin = record.reason == REASON && !record.address.is_empty();
        ensure!(has_origin, "{record:?}");
    }
    let log = cluster.node(1).log_text();
    ensure!(!format!("{all:?}{log}").contains(CONTENT));
    for method in ["Chat.SendMessage", "Chat.ListConversations"] {
        let lines = log.matches(method).count();
        ensure!((1..=2).contains(&lines), "{lines} lines with {method}");
    }

    // Each change is stored before it runs, so the death of its node loses none.
    for _ in 0..2 {
        backend.ban_user("eve", None, "spam").await?;
    }
    cluster.kill9(1).await?;
    let of_eve = eventually(LIMIT, async || records(&admin, "user/eve", "tests").await).await?;
    let ban = of_eve.first().context("the ban has no record")?;
    let found = (ban.method.as_str(), ban.reason.as_str(), ban.calls);
    ensure!(found == ("Backend.BanUser", "spam", 2), "{of_eve:?}");

    cluster.kill9(2).await?;
    let erase = EraseUserRequest {
        user_ids: vec!["alice".to_owned()],
        dry_run: true,
        skip_compaction: false,
    };
    let erase = rpc::within(erase, Duration::from_secs(3));
    let erased = cluster.admin()?.erase_user(erase).await;
    let status = erased.err().context("the erasure runs without a record")?;
    ensure!(status.message().contains("audit record"), "{status:?}");
    cluster.join_token().await?;
    cluster.wait_log(3, "Admin.GetJoinToken", LIMIT).await
}
