//! Decides which tests run at the same time. The test harness starts all of them at once.
//!
//! Members need CPU time even without clients, so the limit is their number. Long tests begin
//! first, so that none runs alone at the end. Tests that must run alone come last, so that the
//! others do not wait in between.

use std::time::Duration;

use tokio::sync::{RwLock, RwLockReadGuard, Semaphore, SemaphorePermit};

/// Maximum number of members of all running tests. This many keep two cores busy with the usual load.
const MEMBERS_MAX: usize = 13;
/// Time in which the harness has started all tests. It has no event for that.
const START_TIME: Duration = Duration::from_millis(500);

static MEMBERS: Semaphore = Semaphore::const_new(MEMBERS_MAX);
/// Read-locked by tests that need all Kubernetes nodes, and write-locked by tests that disrupt
/// nodes.
pub(crate) static NODES: RwLock<()> = RwLock::const_new(());

/// When a test begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The test takes minutes.
    First,
    /// The test takes about a minute, or less.
    Normal,
    /// The test runs alone.
    Last,
}

/// Keeps room for a test's members, and keeps disruptive tests from starting.
pub struct Turn {
    _members: SemaphorePermit<'static>,
    pub(crate) nodes: Option<RwLockReadGuard<'static, ()>>,
}

/// Waits until there is room for this many members, and no test disrupts Kubernetes.
pub async fn turn(members: u32, order: Order) -> anyhow::Result<Turn> {
    tokio::time::sleep(START_TIME * order as u32).await;
    Ok(Turn {
        _members: MEMBERS.acquire_many(members).await?,
        nodes: Some(NODES.read().await),
    })
}
