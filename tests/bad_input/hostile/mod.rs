//! Attacks on the memory, the processor and the places of one node with authentication, while other
//! users connect, send and search.
//!
//! With `CARILLON_TEST_ATTACK_SECONDS` this measures the table of
//! docs/operate/security/hostile-clients.md: each attack then lasts that long, and nothing is
//! asserted.

mod attacks;
mod client;
mod floods;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_auth::api_keys::Scope;
use carillon_proto::v1::{self, client_frame};
use carillon_tests::access::Access;
use carillon_tests::harness::{Addresses, Cluster, ClusterCredentials, ClusterOptions, http_get};
use carillon_tests::rpc;
use carillon_tests::session::hello;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::probe::ONE_AT_A_TIME;
use attacks::{ATTACKS, Attack, CONNECT, heartbeats};
use client::{Hostile, prefix};

/// Lower than the default, so that an attack can reach it. Also the limit of sessions.
const CONNECTIONS_MAX: usize = 300;
/// The user with many conversations.
const EVE: &str = "eve";
/// The user whose conversation fills a page.
const LONG_MESSAGES: &str = "long";
/// The text of the messages that are searched.
const WORD: &str = "needle";
/// Maximum growth of the node under one attack.
const GROWTH_BYTES_MAX: u64 = 160 << 20;
/// Number of visits of other users after the node has reacted to an attack.
const VISITS_MIN: usize = 4;
/// Pause between two visits.
const VISIT_PAUSE: Duration = Duration::from_millis(100);
/// Time limit for anything that must happen.
const LIMIT: Duration = Duration::from_secs(60);

async fn start(config: &str) -> Result<(Cluster, Arc<ClusterCredentials>, String)> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let api_key = secured.server(&[Scope::ChatWrite])?;
    let options = ClusterOptions {
        nodes: 1,
        shards: 4,
        replication_factor: 1,
        secured: Some(secured.clone()),
        extra_config: config.to_owned(),
        // Otherwise this budget would end an attack before the limit that it tests.
        env: [(
            "CARILLON_NODE__CLIENTS__STORED_BYTES_PER_DAY".to_owned(),
            "0".to_owned(),
        )]
        .into(),
        ..ClusterOptions::default()
    };
    Ok((Cluster::start(options).await?, secured, api_key))
}

async fn connect(
    addresses: &Addresses,
    secured: &ClusterCredentials,
    secret: &str,
) -> Result<rpc::Chat> {
    let (host, _) = addresses.client.split_once(':').context("no port")?;
    let access = Access::secured(secured.ca().pem(), host, secret)?;
    Ok(access.target(&addresses.client)?.connect().await?)
}

/// Stores the conversations that the attacks read.
async fn populate(backend: rpc::Chat, conversations: usize) -> Result<()> {
    let short = (0..conversations).map(|number| (EVE, format!("u{number}"), 0, WORD.to_owned()));
    let long = (0..20).map(|number| (LONG_MESSAGES, "ann".to_owned(), number, "x".repeat(60_000)));
    let sends = short.chain(long).map(|(sender, other, number, text)| {
        let conversation = rpc::direct_id(sender, &other);
        let send = rpc::send_request(&conversation, &format!("m{number}"), rpc::text(text));
        let mut backend = backend.clone();
        async move {
            backend
                .send_message(rpc::as_user(sender, send))
                .await
                .map(drop)
        }
    });
    Ok(stream::iter(sends)
        .buffer_unordered(100)
        .try_collect()
        .await?)
}

/// A new user connects, sends and searches, and a probe asks. Returns the times of the first three.
async fn visit(addresses: &Addresses, secured: &ClusterCredentials) -> Result<[Duration; 3]> {
    let user = crate::probe::user("visitor");
    let began = Instant::now();
    let mut chat = connect(addresses, secured, &secured.token(&user)?).await?;
    let hello = v1::ClientFrame {
        request_id: 0,
        frame: Some(client_frame::Frame::Hello(hello(&user, "phone", None))),
    };
    let frames = stream::iter([hello]).chain(stream::pending());
    let mut frames = chat.connect(frames).await?.into_inner();
    frames.message().await?.context("no Welcome")?;
    let connected = Instant::now();
    let conversation_id = rpc::direct_id(&user, "ann");
    let send = rpc::send_request(&conversation_id, "m", rpc::text(WORD));
    chat.send_message(send).await?;
    let sent = Instant::now();
    let search = v1::SearchRequest {
        query: WORD.to_owned(),
        conversation_id,
        ..Default::default()
    };
    chat.search(search).await?;
    let times = [connected - began, sent - connected, sent.elapsed()];
    ensure!(http_get(&addresses.http, "/healthz", LIMIT).await?.0 == 200);
    Ok(times)
}

/// What an attack did to the node and to other users.
#[derive(Default)]
struct Outcome {
    growth_bytes: u64,
    cores: f64,
    visits: Vec<[Duration; 3]>,
    failures: Vec<anyhow::Error>,
}

impl Outcome {
    /// A row of the table.
    fn row(&self, attack: &Attack) -> String {
        let times = [0, 1, 2].map(|step| {
            let mut all: Vec<_> = self.visits.iter().map(|times| times[step]).collect();
            all.sort();
            let ms = |time: Option<&Duration>| time.map_or(0, Duration::as_millis);
            format!("{} / {}", ms(all.get(all.len() / 2)), ms(all.last()))
        });
        format!(
            "| {} | {} | {} | {:.2} | {} | {} |",
            attack.name,
            attack.user.map_or("no", |_| "yes"),
            self.growth_bytes >> 20,
            self.cores,
            times.join(" | "),
            self.failures.len(),
        )
    }
}

/// Runs an attack for `duration`, or else until the node has reacted and served some visits.
async fn suffer(
    cluster: &Cluster,
    secured: &ClusterCredentials,
    attack: &'static Attack,
    duration: Option<Duration>,
) -> Result<Outcome> {
    let (addresses, process) = (cluster.node(1).addresses(), cluster.node(1).process()?);
    let (before_bytes, before_s) = (process.resident_bytes()?, process.cpu_s()?);
    let client = Hostile::new(addresses, secured, attack.user)?;
    // The attack has a thread of its own, so that it does not delay the clients of the visits.
    let (stop, stopped) = oneshot::channel::<()>();
    let attacker = client.clone();
    let attacker = tokio::task::spawn_blocking(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build()?.block_on(async {
            tokio::select! {
                ended = (attack.run)(attacker) => ended,
                _ = stopped => Ok(()),
            }
        })
    });
    let (began, mut outcome, mut visits_after) = (Instant::now(), Outcome::default(), 0);
    while duration.map_or(visits_after < VISITS_MIN, |all| began.elapsed() < all) {
        sleep(VISIT_PAUSE).await;
        let reactions = client.reactions();
        // On a busy machine, searches wait too long for their turn to exceed another limit.
        let has_reacted = attack
            .reaction
            .is_none_or(|reaction| reactions.contains(reaction))
            || (attack.name.starts_with("`Search")
                && reactions.contains("searches_concurrent_max"));
        visits_after += usize::from(has_reacted);
        let may_wait = duration.is_some() || began.elapsed() < LIMIT;
        ensure!(
            has_reacted || may_wait,
            "the node reacted with {reactions:?}"
        );
        match timeout(duration.unwrap_or(LIMIT), visit(addresses, secured)).await {
            Ok(Ok(times)) => outcome.visits.push(times),
            Ok(Err(error)) => outcome.failures.push(error),
            Err(late) => outcome.failures.push(late.into()),
        }
        let grown = process.resident_bytes()?.saturating_sub(before_bytes);
        outcome.growth_bytes = outcome.growth_bytes.max(grown);
    }
    outcome.cores = (process.cpu_s()? - before_s) / began.elapsed().as_secs_f64();
    drop(stop);
    // An attack may end with an error when the node closes its connection.
    if let Err(error) = attacker.await? {
        eprintln!("{}: {error:#}", attack.name);
    }
    Ok(outcome)
}

#[tokio::test(flavor = "multi_thread")]
async fn attacks_take_little_memory_and_fail_no_other_user() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let seconds = std::env::var("CARILLON_TEST_ATTACK_SECONDS").ok();
    let seconds = seconds.map(|seconds| seconds.parse()).transpose()?;
    let duration = seconds.map(Duration::from_secs);
    // A busy machine must not make the test's node shed load.
    let shedding = duration.map_or("0s", |_| "250ms");
    let config = format!(
        "\n[search]\n[clients]\nconnections_max = {CONNECTIONS_MAX}\n\
         sessions_max = {CONNECTIONS_MAX}\nload_shedding_delay = \"{shedding}\"\n"
    );
    let (mut cluster, secured, api_key) = start(&config).await?;
    let backend = connect(cluster.node(1).addresses(), &secured, &api_key).await?;
    populate(backend, duration.map_or(2_000, |_| 6_000)).await?;
    println!(
        "| attack | token | growth, MiB | cores | connect, ms | send, ms | search, ms | failed |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for attack in ATTACKS {
        // Paused connections of the previous attack still have bytes to read, and hold their places.
        cluster.stop_gracefully(1).await?;
        cluster.restart(1).await?;
        // Waits for the search index.
        let addresses = cluster.node(1).addresses();
        timeout(LIMIT, visit(addresses, &secured)).await??;
        let outcome = suffer(&cluster, &secured, attack, duration).await;
        let outcome = outcome.context(attack.name)?;
        println!("{}", outcome.row(attack));
        if duration.is_none() {
            ensure!(outcome.failures.is_empty(), "{:?}", outcome.failures);
            ensure!(outcome.growth_bytes <= GROWTH_BYTES_MAX, "{}", attack.name);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_requests_time_out_and_idle_web_connections_stay() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let config = "\n[clients]\nweb_idle_timeout = \"6s\"\n\
                  request_timeout = \"2s\"\nhello_timeout = \"2s\"\n";
    let (cluster, secured, _) = start(config).await?;
    let addresses = cluster.node(1).addresses();
    let client = Hostile::new(addresses, &secured, Some("ann"))?;
    let request = b"HEAD /carillon.js HTTP/1.1\r\nHost: node\r\n\r\n";
    let mut web = client.tls(&addresses.web, "http/1.1").await?;
    let asked_at = Instant::now();
    web.write_all(request).await?;

    let mut http = TcpStream::connect(&addresses.http).await?;
    http.write_all(&request[..20]).await?;
    let _pings_only = client.connect().await?;
    let connection = client.connect().await?;
    let (path, unfinished) = ("/carillon.v1.Chat/GetServerInfo", (prefix(0).into(), false));
    client.call_unread(&connection, path, unfinished).await?;
    let _ = timeout(LIMIT, http.read_to_end(&mut Vec::new())).await?;
    let mut response = Vec::new();
    let _ = timeout(LIMIT, web.read_to_end(&mut response)).await?;
    ensure!(response.starts_with(b"HTTP/1.1 200"));
    let idle = asked_at.elapsed();
    ensure!(idle > Duration::from_secs(5), "closed after {idle:?}");
    timeout(LIMIT, async {
        while client.reactions().len() < 2 {
            sleep(VISIT_PAUSE).await;
        }
    })
    .await?;
    assert_eq!(
        Vec::from_iter(client.reactions()),
        ["closed", "request_timeout"]
    );
    // A connection that has had an authenticated call may be idle.
    client.call(&connection, path, prefix(0).into()).await?;

    // Probes need no port.
    let directory = cluster.node(1).data_dir();
    let mut probe = tokio::net::UnixStream::connect(directory.join("probe.sock")).await?;
    probe.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").await?;
    let mut answer = String::new();
    probe.read_to_string(&mut answer).await?;
    ensure!(answer.ends_with("ok\n"), "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn flooding_streams_are_slowed_and_block_no_shared_connection() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (cluster, secured, _) = start("").await?;
    let addresses = cluster.node(1).addresses();
    let eve = Hostile::new(addresses, &secured, Some(EVE))?;
    let ann = Hostile::new(addresses, &secured, Some("ann"))?;
    let shared = eve.connect().await?;
    for device in 0..20 {
        let frames = (heartbeats(EVE, device, 60_000), false);
        eve.call_unread(&shared, CONNECT, frames).await?;
    }
    // After a burst of 20,000 frames, the node reads 2,000 each second.
    let began = Instant::now();
    let frames = heartbeats("ann", 0, 30_000);
    timeout(LIMIT, ann.call(&shared, CONNECT, frames)).await??;
    assert!(began.elapsed() >= Duration::from_secs(3));
    assert_eq!(Vec::from_iter(ann.reactions()), Vec::<String>::new());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_is_slowed_by_size_of_its_responses() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    // 1,050 frames each second, after a burst of 10,500.
    let (cluster, secured, _) = start("\n[clients]\nsends_per_s = 1\n").await?;
    let eve = Hostile::new(cluster.node(1).addresses(), &secured, Some(EVE))?;
    let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let file_containing_symbol = crate::raw::field(4, b"carillon.v1.Chat");
    let request = [prefix(file_containing_symbol.len()), file_containing_symbol].concat();
    let connection = eve.connect().await?;
    let began = Instant::now();
    // Each 4 KiB count as a frame, so this is the burst and at least 3 s.
    let mut missing_bytes: usize = 56 << 20;
    let (response, mut requests) = eve.begin(&connection, path).await?;
    requests.send_data(request.repeat(5_000).into(), true)?;
    let mut responses = response.await?.into_body();
    while missing_bytes > 0 {
        let data = timeout(LIMIT, responses.data()).await?;
        let bytes = data.context("the responses ended early")??.len();
        responses.flow_control().release_capacity(bytes)?;
        missing_bytes = missing_bytes.saturating_sub(bytes);
    }
    assert!(began.elapsed() >= Duration::from_secs(3));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn long_texts_use_up_work_and_short_ones_still_pass() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    // Two long texts use up the burst and the credit.
    let (cluster, secured, _) = start("\n[search]\n[clients]\nwork_ms_per_s = 1\n").await?;
    let mut eve = connect(cluster.node(1).addresses(), &secured, &secured.token(EVE)?).await?;
    let conversation = rpc::direct_id(EVE, "ann");
    let mut rejection = None;
    for number in 0..10 {
        let long = rpc::text("x".repeat(60_000));
        let send = rpc::send_request(&conversation, &format!("m{number}"), long);
        rejection = eve.send_message(send).await.err().or(rejection);
    }
    let rejection = rejection.context("all long texts were accepted")?;
    ensure!(rejection.message().contains("work_ms_per_s"), "{rejection}");
    let short = rpc::send_request(&conversation, "short", rpc::text(WORD));
    eve.send_message(short).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bans_of_many_users_use_up_work() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (cluster, secured, _) = start("\n[clients]\nwork_ms_per_s = 1\n").await?;
    let mut eve = connect(cluster.node(1).addresses(), &secured, &secured.token(EVE)?).await?;
    let room = v1::CreateConversationRequest {
        conversation_id: "room".to_owned(),
        kind: v1::ConversationKind::Room.into(),
        request_id: "first".to_owned(),
        ..Default::default()
    };
    eve.create_conversation(room).await?;
    let mut rejection = None;
    for call in 0..10 {
        let request = v1::RemoveMembersRequest {
            conversation_id: "room".to_owned(),
            member_ids: (0..500).map(|user| format!("u{call}x{user}")).collect(),
            ban_seconds: 0,
        };
        rejection = eve.remove_members(request).await.err().or(rejection);
    }
    let rejection = rejection.context("all bans were accepted")?;
    ensure!(rejection.message().contains("work_ms_per_s"), "{rejection}");
    Ok(())
}
