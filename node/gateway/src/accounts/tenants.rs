//! The budgets, the usage and the suspension of the tenants that use this node (decision 0158).
//!
//! A node reads the record of a tenant for its first call. From then on one loop reports the tenant's usage
//! and reads its record again, so no call waits for the shard of the tenants. If that shard does not
//! answer, the last known record applies; unknown tenants have the default budgets.
//!
//! The usage counts for all callers. The budgets and a suspension apply to all but the application backend.
//!
//! Owner of the state: [`Tenants`], with a lock that is held for one lookup, or one pass over the tenants.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_clock::{grid, now};
use carillon_config::consent::ConsentRules;
use carillon_config::rate_limits::Rate;
use carillon_control::map::ClusterVersion;
use carillon_core::command::{ChangeTenant, TenantChange, TenantReport};
use carillon_core::records::{
    TENANT_STREAMS_TTL_MS, TENANTS_SLOT, TenantBudgets, TenantRecord, TenantWrites,
};
use carillon_core::tenants::TenantId;
use carillon_core::{NodeId, UserId};
use carillon_routing::cluster::Cluster;
use carillon_routing::query;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::accounts::active_users::ActiveUsers;
use crate::admission::limits::Limits;
use crate::admission::rate_limiter::Bucket;
use crate::shards::Shards;

/// Interval at which a node reports usage and reads records. An erasure waits for two of them.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of tenants in one command or query.
const BATCH_TENANTS_MAX: usize = 512;
/// The time after which a node drops a tenant without streams and calls.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Interval at which a node repeats an unchanged number of streams.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(TENANT_STREAMS_TTL_MS as u64 / 3);

/// The tenants that use this node.
pub(crate) struct Tenants {
    pub node: NodeId,
    pub limits: Arc<Limits>,
    pub cluster: Arc<Cluster>,
    pub shards: Shards,
    pub active_users: Arc<ActiveUsers>,
    pub active: Mutex<HashMap<TenantId, ActiveTenant>>,
}

/// What this node knows of one tenant.
pub(crate) struct ActiveTenant {
    record: TenantRecord,
    /// When the query for the record began, also a failed one. `None` before the first.
    read_at: Option<Instant>,
    used_at: Instant,
    sends: Option<Bucket>,
    /// The writes that the record does not have yet.
    unreported: TenantWrites,
    streams: u32,
    /// The last reported number of streams, and its time.
    reported: (u32, Instant),
}

/// Counts a stream, or a waiting call, for its tenant until it is dropped.
pub(crate) struct TenantPermit(Arc<Tenants>, TenantId);

impl Drop for TenantPermit {
    fn drop(&mut self) {
        self.0.with(self.1.prefix(), |tenant| tenant.streams -= 1);
    }
}

/// The reason is that of a banned user, so that clients stop connecting.
fn suspended() -> Failure {
    let message = "the tenant is suspended; ask the provider of the app";
    Failure::new(Reason::Banned, message)
}

impl Tenants {
    /// Runs `change` for the tenant of an id. `None` if the id has none, as in a cluster without tenants.
    fn with<T>(&self, id: &str, change: impl FnOnce(&mut ActiveTenant) -> T) -> Option<T> {
        self.limits.tenancy.separator()?;
        let prefix = self.limits.tenancy.tenant_of(id)?.prefix();
        let (now, mut active) = (Instant::now(), self.active.lock());
        let tenant = match active.get_mut(prefix) {
            Some(tenant) => tenant,
            None => active
                .entry(TenantId::from_prefix(prefix)?)
                .or_insert(ActiveTenant {
                    record: TenantRecord::default(),
                    read_at: None,
                    used_at: now,
                    sends: None,
                    unreported: TenantWrites::default(),
                    streams: 0,
                    reported: (0, now),
                }),
        };
        tenant.used_at = now;
        Some(change(tenant))
    }

    /// Like [`Self::with`], for a check that needs the budgets which apply to a caller.
    fn check(
        &self,
        caller: &Caller,
        id: &str,
        check: impl FnOnce(&mut ActiveTenant, TenantBudgets) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let checked = self.with(id, |tenant| {
            let budgets = tenant.record.budgets.or(self.limits.tenant_budgets);
            let budgets = ConsentRules::apply_to(caller).then_some(budgets);
            check(tenant, budgets.unwrap_or_default())
        });
        checked.unwrap_or(Ok(()))
    }

    /// Rejects a user of a suspended tenant. Reads the tenant's record if this node lacks it.
    pub async fn check_active(&self, user: &UserId, deadline: Instant) -> Result<(), Failure> {
        let id = user.as_str();
        if self.with(id, |tenant| tenant.read_at.is_none()) == Some(true) {
            let tenants = Vec::from_iter(self.limits.tenancy.id_of(id));
            // Boxed: otherwise each call would hold the memory of a query.
            Box::pin(self.refresh(tenants, deadline)).await;
        }
        match self.with(id, |tenant| tenant.record.is_suspended) {
            Some(true) => Err(suspended()),
            _ => Ok(()),
        }
    }

    /// Counts a stream or a waiting call for the tenant of an id.
    ///
    /// # Errors
    /// RATE_LIMITED when the tenant has its maximum on this node.
    pub fn open_stream(
        self: &Arc<Self>,
        caller: &Caller,
        id: &str,
    ) -> Result<Option<TenantPermit>, Failure> {
        let Some(tenant) = self.limits.tenancy.id_of(id) else {
            return Ok(None);
        };
        self.check(caller, id, |tenant, budgets| {
            let (max, actual) = (budgets.streams_max.unwrap_or(0), tenant.streams + 1);
            if max > 0 && actual > max {
                let limit = "tenant_streams_max";
                return Err(Failure::rate_limited(limit, max.into(), actual.into()));
            }
            tenant.streams = actual;
            Ok(())
        })?;
        Ok(Some(TenantPermit(self.clone(), tenant)))
    }

    /// Takes a message of a user from the rate of their tenant.
    ///
    /// # Errors
    /// RATE_LIMITED with the time until the tenant may send again.
    pub fn acquire_send(&self, caller: &Caller, user: &UserId) -> Result<(), Failure> {
        self.check(caller, user.as_str(), |tenant, budgets| {
            if let Some(max) = budgets.sends_per_s.filter(|max| *max > 0) {
                let (rate, now) = (Rate::of(max), tenant.used_at);
                let bucket = tenant.sends.get_or_insert_with(|| Bucket::full(rate, now));
                if !bucket.acquire(rate, now) {
                    let max = u64::from(max);
                    let failure = Failure::rate_limited("tenant_sends_per_s", max, max + 1);
                    return Err(failure.after(bucket.time_until_token(rate)));
                }
            }
            Ok(())
        })
    }

    /// Checks that the tenant of a user may store these bytes today. [`Self::count_bytes`] charges them
    /// after the user's own budget, so that a user without one does not use up the tenant's.
    ///
    /// # Errors
    /// QUOTA_REACHED with the end of the day.
    pub fn check_bytes(&self, caller: &Caller, user: &UserId, bytes: u64) -> Result<(), Failure> {
        self.check(caller, user.as_str(), |tenant, budgets| {
            let Some(max) = budgets.stored_bytes_per_day.filter(|max| *max > 0) else {
                return Ok(());
            };
            let mut used = tenant.record.today(now());
            used.add(tenant.unreported);
            let actual = used.bytes.saturating_add(bytes);
            if actual > max {
                let failure = Failure::quota_reached("tenant_stored_bytes_per_day", max, actual);
                return Err(failure.with("until_ms", TenantRecord::end_of_day(now())));
            }
            Ok(())
        })
    }

    /// Counts a message that has passed the budgets.
    pub fn count_message(&self, user: &UserId) {
        self.with(user.as_str(), |tenant| tenant.unreported.messages += 1);
    }

    /// Counts bytes that a user stores.
    pub fn count_bytes(&self, user: &UserId, bytes: u64) {
        let writes = TenantWrites { messages: 0, bytes };
        self.with(user.as_str(), |tenant| tenant.unreported.add(writes));
    }

    /// Reads the records of tenants, in their order. A new suspension ends the streams and calls here.
    pub async fn read(
        &self,
        tenants: Vec<TenantId>,
        deadline: Instant,
    ) -> Result<Vec<TenantRecord>, Failure> {
        let read_at = Some(Instant::now());
        let query = query::Tenants {
            slot: TENANTS_SLOT,
            tenants: tenants.clone(),
        };
        let records = self.shards.query(query, deadline).await;
        for (index, id) in tenants.iter().enumerate() {
            let mut active = self.active.lock();
            // An answer may overtake an older one.
            let Some(tenant) = active.get_mut(id).filter(|known| known.read_at <= read_at) else {
                continue;
            };
            // A failure counts, too. So not every call waits for an unreachable shard.
            tenant.read_at = read_at;
            if let Some(record) = records.as_ref().ok().and_then(|all| all.get(index)) {
                let was_suspended =
                    std::mem::replace(&mut tenant.record, record.clone()).is_suspended;
                drop(active);
                if record.is_suspended && !was_suspended {
                    self.active_users.end_tenant(id, &suspended());
                }
            }
        }
        records
    }

    async fn refresh(&self, tenants: Vec<TenantId>, deadline: Instant) {
        // Cluster version 1 has no such records, and the router rejects their query at once.
        if let Err(error) = self.read(tenants, deadline).await {
            tracing::debug!(%error, "cannot read tenants; using the last known records");
        }
    }

    /// Reports the usage and reads the records of the active tenants, until the node stops.
    pub async fn run(&self) {
        if self.limits.tenancy.separator().is_none() {
            return;
        }
        loop {
            grid::sleep(SYNC_INTERVAL).await;
            let tenants = {
                let mut active = self.active.lock();
                active
                    .retain(|_, tenant| tenant.streams > 0 || tenant.used_at.elapsed() < IDLE_MAX);
                Vec::from_iter(active.keys().cloned())
            };
            for batch in tenants.chunks(BATCH_TENANTS_MAX) {
                let reports = self.report(batch).await;
                self.refresh(batch.to_vec(), Instant::now() + SYNC_INTERVAL)
                    .await;
                // The reported writes have counted here until the records had them.
                let mut active = self.active.lock();
                for report in reports {
                    if let Some(tenant) = active.get_mut(&report.tenant) {
                        tenant.unreported.messages -= report.writes.messages;
                        tenant.unreported.bytes -= report.writes.bytes;
                        tenant.reported = (report.streams, Instant::now());
                    }
                }
            }
        }
    }

    /// Reports the usage that has changed. Returns the reports that need no further attempt.
    async fn report(&self, tenants: &[TenantId]) -> Vec<TenantReport> {
        let report_of = |id: &TenantId| {
            let active = self.active.lock();
            let tenant = active.get(id)?;
            let (writes, streams, (count, at)) =
                (tenant.unreported, tenant.streams, tenant.reported);
            let is_due = writes != TenantWrites::default()
                || streams != count
                || (streams > 0 && at.elapsed() >= RENEWAL_INTERVAL);
            is_due.then(|| TenantReport {
                tenant: id.clone(),
                writes,
                streams,
            })
        };
        let reports = Vec::from_iter(tenants.iter().filter_map(report_of));
        let meta = self.cluster.meta();
        if reports.is_empty() || meta.cluster_version < ClusterVersion::V2 || meta.is_read_only() {
            return reports;
        }
        let change = TenantChange::Count(self.node, reports.clone());
        let deadline = Instant::now() + SYNC_INTERVAL;
        match self
            .shards
            .execute(&ChangeTenant { change }, deadline)
            .await
        {
            Ok(()) => reports,
            Err(error) => {
                tracing::debug!(%error, "cannot report the usage of tenants; will retry");
                Vec::new()
            }
        }
    }
}
