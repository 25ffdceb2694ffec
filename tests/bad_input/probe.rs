//! The cluster that these tests share, and a check that it still works.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_tests::harness::{Cluster, ClusterOptions, shared_cluster};
use carillon_tests::rpc;
use carillon_tests::session::Session;
use tokio::sync::{Mutex, MutexGuard};

/// Silent connections are closed after this time: long enough to have 10,000 of them open at once.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(12);
const CONFIG: &str = "\n[clients]\nhello_timeout = \"12s\"\n";

pub static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());
static NEXT: AtomicU64 = AtomicU64::new(1);

/// Returns the cluster that all tests here share. Only one test runs at a time, because connections
/// that one test leaves open must not count in another.
pub async fn cluster() -> Result<(&'static Cluster, MutexGuard<'static, ()>)> {
    let alone = ONE_AT_A_TIME.lock().await;
    let options = ClusterOptions {
        extra_config: CONFIG.to_owned(),
        ..ClusterOptions::default()
    };
    Ok((shared_cluster(options).await?, alone))
}

/// Returns a user id that no other test has.
pub fn user(name: &str) -> String {
    format!("{name}.{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Checks that all nodes run, that none has panicked, and that two users can exchange a message
/// through each node.
pub async fn assert_healthy(cluster: &Cluster) -> Result<()> {
    for id in cluster.node_ids() {
        let node = cluster.node(id);
        ensure!(node.is_up(), "node {id} has exited");
        ensure!(!node.log_text().contains("panic"), "node {id} has panicked");
        let (alice, bob) = (user("alice"), user("bob"));
        let direct = rpc::direct_id(&alice, &bob);
        let address = &node.addresses().client;
        let (mut sender, _) = Session::open(address, &alice, "phone", None).await?;
        let other = &cluster.node(id % 3 + 1).addresses().client;
        let (mut receiver, _) = Session::open(other, &bob, "phone", None).await?;
        sender.say(&direct, "m", "are you well?").await?;
        ensure!(receiver.delivery().await?.inbox_seq == 1);
    }
    Ok(())
}
