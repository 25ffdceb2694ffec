//! Runs the *walks* of tenants: their erasure, and the spread of their retention (decision 0158).
//!
//! A step takes the next page of a tenant's users or conversations. For users it requests the usual
//! erasures, and the walk moves on when these are hidden. Conversations get the tenant's retention.
//!
//! Has no state: the tenant's record has the position, and each step can be repeated.

use std::time::Duration;

use carillon_api::error::Failure;
use carillon_api::pages::PageRequest;
use carillon_clock::{grid, now};
use carillon_control::map::ClusterVersion;
use carillon_core::command::{
    ChangeErasure, ChangeTenant, ErasureChange, LimitRetention, TenantChange,
};
use carillon_core::read::TenantItem;
use carillon_core::records::{ERASURE_SLOT, TENANTS_SLOT, TenantList, TenantRecord, TenantWalk};
use carillon_core::tenants::TenantId;
use carillon_core::{ConversationId, TimestampMs, UserId};
use carillon_routing::query;
use futures_util::future::{join_all, try_join_all};
use tokio::time::Instant;

use super::PAGE_TIMEOUT;
use crate::AdminService;

/// Interval between two checks for due walks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of users of one step. A user's own request for an erasure waits behind these.
const STEP_USERS_MAX: usize = 128;
/// Maximum number of conversations of one step.
const STEP_CONVERSATIONS_MAX: usize = 1_024;
/// The time after which a step is repeated that waits for erasures or has failed, in milliseconds.
const RETRY_DELAY_MS: i64 = 2_000;

impl AdminService {
    /// Runs the walks of tenants while this node leads their shard, until the node stops.
    pub async fn run_tenant_walks(self) {
        loop {
            grid::sleep(CHECK_INTERVAL).await;
            // Each turn makes one step of some walks. The longest waiting come first, so all advance.
            while self.leads_tenants() {
                let (slot, now) = (TENANTS_SLOT, now());
                let deadline = Instant::now() + PAGE_TIMEOUT;
                let due = self
                    .gateway
                    .query(query::DueTenants { slot, now }, deadline);
                let due = due.await.unwrap_or_default();
                let steps = due
                    .iter()
                    .map(|(tenant, record)| self.advance(tenant, record));
                if !join_all(steps).await.contains(&true) {
                    break;
                }
            }
        }
    }

    fn leads_tenants(&self) -> bool {
        let meta = self.context.cluster.meta();
        meta.cluster_version >= ClusterVersion::V2
            && !meta.is_read_only()
            && self.erasure_leader().is_some()
    }

    /// Makes a step, and stores the next one. Returns whether that is stored.
    async fn advance(&self, tenant: &TenantId, record: &TenantRecord) -> bool {
        let Some(from) = record.walk.clone() else {
            return false;
        };
        let to = self.step(tenant, record, &from).await.unwrap_or_else(|error| {
            tracing::warn!(tenant = tenant.name(), %error, "cannot continue the work for a tenant; will retry");
            Some(repeated(&from))
        });
        let tenant = tenant.clone();
        let change = TenantChange::Advance { tenant, from, to };
        let (command, deadline) = (ChangeTenant { change }, Instant::now() + PAGE_TIMEOUT);
        self.gateway.execute(&command, deadline).await.is_ok()
    }

    /// Returns the next step; none at the end of the list.
    async fn step(
        &self,
        tenant: &TenantId,
        record: &TenantRecord,
        walk: &TenantWalk,
    ) -> Result<Option<TenantWalk>, Failure> {
        let (list, after) = (walk.list, walk.after.clone());
        let erasure = record.erasure.filter(|_| list != TenantList::Conversations);
        let limit = erasure.map_or(STEP_CONVERSATIONS_MAX, |_| STEP_USERS_MAX);
        let (page, deadline) = (PageRequest { after, limit }, Instant::now() + PAGE_TIMEOUT);
        let page = self
            .gateway
            .tenant_items((tenant, list), page, deadline)
            .await?;

        if let Some(erasure) = erasure {
            let users = page.items.iter();
            let users = users.map(|item| self.erase_since(item, erasure.requested_at));
            if try_join_all(users).await?.contains(&false) {
                return Ok(Some(repeated(walk)));
            }
        } else {
            let (days, mut changed) = (record.conversation_days(), Vec::new());
            for item in page.items.iter().filter(|item| item.retention_days != days) {
                changed.push(ConversationId::copied(&item.position.id)?);
            }
            let limit = |conversation| LimitRetention { conversation, days };
            let deadline = Instant::now() + PAGE_TIMEOUT;
            self.erasure(Vec::new())
                .erase_each(changed, deadline, limit)
                .await?;
        }
        Ok(page.next.map(|after| TenantWalk {
            at: now(),
            list,
            after: Some(after),
        }))
    }

    /// Requests the erasure of a user, unless they have one that ends after `since`. Returns whether it has
    /// hidden their data.
    async fn erase_since(&self, item: &TenantItem, since: TimestampMs) -> Result<bool, Failure> {
        let (slot, user) = (ERASURE_SLOT, UserId::copied(&item.position.id)?);
        let (change, deadline) = (
            ErasureChange::Request(user.clone()),
            Instant::now() + PAGE_TIMEOUT,
        );
        let progress = self
            .gateway
            .query(query::Erasure { slot, user }, deadline)
            .await?;
        match progress.map(|progress| progress.hidden) {
            Some(Some(number)) if number.at() >= since => Ok(true),
            Some(None) => Ok(false),
            // The user was never erased, or may have been reactivated since.
            _ => (self
                .gateway
                .execute(&ChangeErasure { change }, deadline)
                .await)
                .map(|()| false),
        }
    }
}

fn repeated(walk: &TenantWalk) -> TenantWalk {
    let at = now().later(RETRY_DELAY_MS);
    TenantWalk { at, ..walk.clone() }
}
