//! Clients of the Rust SDK follow the nodes' redirects, and neither they nor others notice it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Client, Event, text};
use carillon_proto::{admin, v1};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, REDIRECTS_PER_S, START_LIMIT};
use tokio::time::sleep;

use crate::webhooks::ReceivedEvents;

const CLIENTS: usize = 30;
/// The time in which the nodes must be even.
const PROMISED: Duration = Duration::from_secs(120);
const SEND_INTERVAL: Duration = Duration::from_secs(4);
/// The client that names the zone of node 2, the one with a new app, and one that the canary names.
const IN_ZONE: usize = 1;
const NEW_APP: usize = 2;
const NAMED: usize = 3;

/// What the applications have seen.
#[derive(Default)]
struct Observations {
    /// The endpoint of each client's last stream.
    endpoints: BTreeMap<usize, String>,
    sent: usize,
    presences: usize,
    problems: Vec<String>,
}

type Shared = Arc<Mutex<Observations>>;

fn user(index: usize) -> String {
    format!("user-{index}")
}

async fn read_events(index: usize, client: Client, seen: Shared) {
    let mut events = client.events().expect("taken once");
    while let Some(event) = events.next().await {
        let mut seen = seen.lock().expect("no panic");
        match event {
            Event::Connected { endpoint, .. } => drop(seen.endpoints.insert(index, endpoint)),
            Event::Presence(presence) if presence.online => seen.presences += 1,
            Event::Presence(_) | Event::Disconnected { .. } => {
                seen.problems.push(format!("client {index}: {event:?}"));
            }
            _ => {}
        }
    }
}

async fn send_notes(index: usize, client: Client, seen: Shared) {
    sleep(SEND_INTERVAL * index as u32 / CLIENTS as u32).await;
    loop {
        let sent = client.send(format!("@{}", user(index)), text("note")).await;
        {
            let mut seen = seen.lock().expect("no panic");
            match sent {
                Ok(_) => seen.sent += 1,
                Err(error) => seen.problems.push(format!("client {index}: {error}")),
            }
        }
        sleep(SEND_INTERVAL).await;
    }
}

/// Waits until the clients of the three nodes are as `is_reached` wants them.
async fn wait_for(
    cluster: &Cluster,
    seen: &Shared,
    is_reached: impl Fn(&[Vec<usize>]) -> bool,
) -> Result<()> {
    let addresses = cluster.client_addresses();
    eventually(PROMISED, async || {
        let seen = seen.lock().expect("no panic");
        assert!(seen.problems.is_empty(), "{:#?}", seen.problems);
        let mut nodes = vec![Vec::new(); addresses.len()];
        for (index, endpoint) in &seen.endpoints {
            let node = addresses.iter().position(|address| address == endpoint);
            nodes[node.expect("an address of a node")].push(*index);
        }
        ensure!(is_reached(&nodes), "the clients of the nodes: {nodes:?}");
        Ok(())
    })
    .await
}

fn is_even(nodes: &[Vec<usize>]) -> bool {
    nodes.iter().all(|node| (8..=12).contains(&node.len())) && nodes[1].contains(&IN_ZONE)
}

async fn set_canary(cluster: &Cluster, canary: Option<admin::Canary>) -> Result<()> {
    let request = admin::SetCanaryRequest {
        canary,
        duration_s: 600,
    };
    cluster.admin()?.set_canary(request).await?;
    Ok(())
}

/// Checks that the application backend has learned only of the first stream of each client.
fn check_webhooks(told: &mut ReceivedEvents) -> Result<()> {
    let events = told.arrived();
    let mut presences = events.iter().map(|event| &event["presence_changed"]);
    ensure!(
        events.len() == CLIENTS && presences.all(|presence| presence["online"] == true),
        "{} events: {events:#?}",
        events.len()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_spread_and_follow_a_canary_without_going_offline() -> Result<()> {
    let mut told = ReceivedEvents::listen().await?;
    let (extra_config, _secret) = told.config(&["presence_changed"])?;
    let mut cluster = Cluster::unstarted(ClusterOptions {
        extra_config,
        ..ClusterOptions::default()
    })?;
    for (id, address) in (1..).zip(cluster.client_addresses()) {
        let settings = [
            (REDIRECTS_PER_S, "500".to_owned()),
            ("CARILLON_NODE__ADVERTISE__PUBLIC_CLIENT", address),
            ("CARILLON_NODE__PLACEMENT__ZONE", format!("zone-{id}")),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value));
        cluster.options_of(id).env.extend(settings);
    }
    cluster.spawn_all()?;
    cluster.wait_all_ready(START_LIMIT).await?;

    // All clients know only the first node.
    let (seen, mut clients) = (Shared::default(), Vec::new());
    for index in 0..CLIENTS {
        let client = Client::builder(cluster.client_addresses().into_iter().take(1))
            .user(user(index))
            .zone(if index == IN_ZONE { "zone-2" } else { "" })
            .app(if index == NEW_APP { "app/2.0" } else { "app/1" });
        let client = client.connect().await?;
        tokio::spawn(read_events(index, client.clone(), seen.clone()));
        tokio::spawn(send_notes(index, client.clone(), seen.clone()));
        clients.push(client);
    }
    let user_ids: Vec<String> = (0..CLIENTS).map(user).collect();
    eventually(START_LIMIT, async || {
        let user_ids = user_ids.clone();
        let request = v1::GetPresenceRequest { user_ids };
        let presences = clients[0].api().call(request).await?.presences;
        ensure!(presences.iter().all(|one| one.online), "{presences:?}");
        Ok(())
    })
    .await?;
    let watched: Vec<&str> = user_ids.iter().map(String::as_str).collect();
    clients[CLIENTS - 1].watch_presence(&watched).await;
    let even = wait_for(&cluster, &seen, is_even).await;
    even.context("after the start")?;

    cluster.stop_gracefully(1).await?;
    cluster.restart(1).await?;
    let even = wait_for(&cluster, &seen, is_even).await;
    even.context("after the restart")?;

    let canary = admin::Canary {
        node_id: 3,
        users: vec![user(NAMED)],
        app_versions: vec!["app/2".to_owned()],
        ..Default::default()
    };
    set_canary(&cluster, Some(canary)).await?;
    let routed = wait_for(&cluster, &seen, |nodes| nodes[2] == [NEW_APP, NAMED]).await;
    routed.context("with a canary")?;
    set_canary(&cluster, None).await?;
    let even = wait_for(&cluster, &seen, is_even).await;
    even.context("after the canary")?;

    let metrics = cluster.metrics(3).await?;
    let counter = "carillon_gateway_redirects_total{reason=\"canary\"}";
    ensure!(metrics.contains(counter), "node 3 lacks {counter}");
    let (sent, presences) = {
        let seen = seen.lock().expect("no panic");
        (seen.sent, seen.presences)
    };
    ensure!(
        sent >= CLIENTS && presences >= CLIENTS,
        "only {sent} sends and {presences} presences"
    );
    check_webhooks(&mut told)
}
