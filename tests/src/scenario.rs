//! A test of a cluster under load: start, inject faults, recover, verify, with a time limit.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use tokio::time::{Instant, timeout};

use crate::harness::{Cluster, ClusterOptions};
use crate::history::History;
use crate::load::{Load, LoadOptions};
use crate::verify::verify_and_keep;

/// Number of acknowledgements before the first fault.
const WARM_UP_MESSAGES: u64 = 40;
/// Time limit for `WARM_UP_MESSAGES`.
const WARM_UP_LIMIT: Duration = Duration::from_secs(15);
/// Time limit after the test's body until every node is up and every shard has a leader.
const HEAL_LIMIT: Duration = Duration::from_secs(30);

/// The limit, the cluster and the load of a test.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Time limit for the whole test.
    pub limit: Duration,
    /// Options of the cluster.
    pub cluster: ClusterOptions,
    /// Options of the load.
    pub load: LoadOptions,
}

impl Scenario {
    /// Returns a scenario with the standard cluster and load, and a new seed, which it prints.
    pub fn standard() -> Self {
        let seed = crate::load::seed();
        println!("run again with CARILLON_TEST_SEED={seed}");
        Self {
            limit: Duration::from_secs(90),
            cluster: ClusterOptions::default(),
            load: LoadOptions::new(seed),
        }
    }

    /// Starts the cluster and the load, runs the body, and verifies the result. All nodes must run
    /// when the body returns.
    ///
    /// # Panics
    /// If anything fails, with the error, after it has printed the logs of the nodes.
    pub async fn run(self, body: impl AsyncFnOnce(&mut Cluster, &Load) -> Result<()>) {
        self.run_and_keep(body).await;
    }

    /// Like [`Scenario::run`], and returns the running cluster and the history of the load.
    pub async fn run_and_keep(
        self,
        body: impl AsyncFnOnce(&mut Cluster, &Load) -> Result<()>,
    ) -> (Cluster, History) {
        let started = Instant::now();
        let options = ClusterOptions {
            has_retrying_clients: true,
            ..self.cluster
        };
        let mut cluster = Cluster::start(options).await.expect("no cluster");
        let whole = async {
            let load = Load::start(&cluster.client_addresses(), self.load).await?;
            load.wait_acknowledged(WARM_UP_MESSAGES, WARM_UP_LIMIT)
                .await?;
            load.reset_longest_pause();
            println!("warm-up took {:?}", started.elapsed());
            body(&mut cluster, &load).await?;
            println!("the body ended after {:?}", started.elapsed());
            cluster.wait_all_leaders(HEAL_LIMIT).await?;
            cluster.wait_no_problems().await?;
            verify_and_keep(&cluster, load)
                .await
                .context("the final check failed")
        };
        let outcome = timeout(self.limit, whole).await;
        let outcome =
            outcome.unwrap_or_else(|_| Err(anyhow!("not finished after {:?}", self.limit)));
        // The cluster prints its logs when it is dropped by a panic.
        let (report, history) = outcome.unwrap_or_else(|error| panic!("{error:?}"));
        println!("finished in {:?}, {report}", started.elapsed());
        (cluster, history)
    }
}
