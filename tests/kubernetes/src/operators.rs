//! Kills operators at random times while tests observe them, and at least once during each
//! operation that a test names.
//!
//! One thread does this for the whole program, whatever the number of parallel tests. It continues
//! when the API server is down.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Once};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use carillon_tests::load::seed;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client;
use crate::wait::until;

const NAMESPACE: &str = "carillon-system";
const LABELS: &str = "app.kubernetes.io/name=carillon-operator";
/// The Lease with which operators elect their leader.
const LEASE: &str = "carillon-operator";
/// How long an operator is leader before it is killed, unless an operation needs an earlier kill.
/// The next operator becomes leader when the Lease has expired.
const WORKS_MS: Range<u64> = 3_000..90_000;
/// Percentage of kills that kill all operators, and not only the leader.
const ALL_PERCENT: u32 = 30;
/// Time limit until another operator is leader.
const TAKEN_LIMIT: Duration = Duration::from_secs(120);
/// Delay before a retry when the API server is down.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The operations during which operators must be killed.
static UNDER_WAY: LazyLock<watch::Sender<Vec<Arc<Operation>>>> =
    LazyLock::new(watch::Sender::default);

#[derive(Debug)]
struct Operation {
    began: Instant,
    /// An operator is killed after it was leader for this part of the operation.
    after: Duration,
    kills: AtomicU32,
}

/// Removes the operation from the list when it is dropped.
struct OperationGuard(Arc<Operation>);

impl Drop for OperationGuard {
    fn drop(&mut self) {
        UNDER_WAY.send_modify(|all| all.retain(|other| !Arc::ptr_eq(other, &self.0)));
    }
}

/// Runs an operation on a cluster, and kills the operator that is leader at least once meanwhile.
/// The first kill is at a random time within `shortest`, the minimum duration of the operation.
///
/// # Errors
/// If the operation fails, or ends before an operator was killed.
pub async fn while_operators_are_killed<T>(
    what: &str,
    shortest: Duration,
    doing: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let seed = seed();
    let after = StdRng::seed_from_u64(seed).random_range(Duration::ZERO..shortest);
    let operation = Arc::new(Operation {
        began: Instant::now(),
        after,
        kills: AtomicU32::new(0),
    });
    UNDER_WAY.send_modify(|all| all.push(Arc::clone(&operation)));
    let under_way = OperationGuard(operation);
    let done = doing.await.with_context(|| what.to_owned())?;
    let Operation { began, kills, .. } = &*under_way.0;
    let (took, kills) = (began.elapsed(), kills.load(Relaxed));
    println!(
        "{what}: took {took:?}, operators were killed {kills} times, first after at most \
         {after:?} as leader (CARILLON_TEST_SEED={seed})"
    );
    ensure!(
        kills > 0,
        "{what}: finished after {took:?}, before an operator was killed"
    );
    Ok(done)
}

/// Kills all operators now, and waits until a new one is leader.
pub async fn restart_operators(client: &Client) -> anyhow::Result<()> {
    let operators = Api::<Pod>::namespaced(client.clone(), NAMESPACE);
    let leases = Api::<Lease>::namespaced(client.clone(), NAMESPACE);
    let before = holder(&leases.get(LEASE).await?);
    let (at_once, all) = (
        DeleteParams::default().grace_period(0),
        ListParams::default().labels(LABELS),
    );
    operators.delete_collection(&at_once, &all).await?;
    let another = |lease: &Lease| {
        let now = holder(lease).filter(|name| !name.is_empty());
        now.is_some() && now != before
    };
    let what = "to have another holder";
    until(&leases, LEASE, what, TAKEN_LIMIT, another).await?;
    Ok(())
}

/// Starts to kill operators, unless that has started already.
pub fn begin_killing(seed: u64) {
    static BEGUN: Once = Once::new();
    BEGUN.call_once(|| {
        println!("killing operators at random times, with CARILLON_TEST_SEED={seed}");
        std::thread::spawn(move || {
            // The runtimes of the tests end with them, so this thread needs its own.
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            match runtime {
                Ok(runtime) => runtime.block_on(kill_repeatedly(StdRng::seed_from_u64(seed))),
                Err(error) => println!("operators are not killed: {error}"),
            }
        });
    });
}

async fn kill_repeatedly(mut random: StdRng) {
    loop {
        let stopped = match client::connect().await {
            Ok(client) => kill(&client, &mut random).await.err(),
            Err(error) => Some(error),
        };
        if let Some(error) = stopped {
            println!("cannot kill operators now; will retry: {error:#}");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn kill(client: &Client, random: &mut StdRng) -> anyhow::Result<Infallible> {
    let operators = Api::<Pod>::namespaced(client.clone(), NAMESPACE);
    let leases = Api::<Lease>::namespaced(client.clone(), NAMESPACE);
    let at_once = DeleteParams::default().grace_period(0);
    let mut last = None;
    loop {
        let another = |lease: &Lease| {
            let now = holder(lease);
            now.is_some() && now != last
        };
        let lease = until(
            &leases,
            LEASE,
            "to have another holder",
            TAKEN_LIMIT,
            another,
        )
        .await?;
        last = holder(&lease);
        let works = Duration::from_millis(random.random_range(WORKS_MS));
        let all = random.random_ratio(ALL_PERCENT, 100);
        wait_until_kill(works).await;
        let pods = operators
            .list(&ListParams::default().labels(LABELS))
            .await?;
        for pod in pods {
            let name = pod.metadata.name.unwrap_or_default();
            if all || last.as_ref().is_some_and(|holder| holder.contains(&name)) {
                // Another client may have deleted the Pod.
                let _ = operators.delete(&name, &at_once).await;
            }
        }
        for operation in UNDER_WAY.borrow().iter() {
            operation.kills.fetch_add(1, Relaxed);
        }
    }
}

/// Waits until the current leader must be killed: after `works`, or earlier for an operation
/// without a kill.
async fn wait_until_kill(works: Duration) {
    let since = Instant::now();
    let mut operations = UNDER_WAY.subscribe();
    loop {
        let mut at = since + works;
        for operation in operations.borrow_and_update().iter() {
            if operation.kills.load(Relaxed) == 0 {
                at = at.min(since.max(operation.began) + operation.after);
            }
        }
        tokio::select! {
            () = tokio::time::sleep_until(at) => return,
            // The sender is never dropped.
            _ = operations.changed() => {}
        }
    }
}

fn holder(lease: &Lease) -> Option<String> {
    lease.spec.as_ref()?.holder_identity.clone()
}
