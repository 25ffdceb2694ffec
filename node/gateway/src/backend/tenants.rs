//! The calls with which the application backend lists, limits, suspends and erases tenants.
//!
//! They change only a tenant's record. Each node follows that within seconds, and the leader of its shard
//! does the long work. The lists read a range of slots at a time, so that no query takes long.

use std::collections::BTreeSet;

use carillon_api::error::{Failure, Reason};
use carillon_api::pages::PageRequest;
use carillon_auth::caller::Caller;
use carillon_clock::now;
use carillon_core::command::{ChangeTenant, TenantChange};
use carillon_core::read::TenantItem;
use carillon_core::records::{
    ERASURE_SLOT, TenantBudgets, TenantErasure, TenantList, TenantPosition, TenantRecord,
};
use carillon_core::tenants::{TENANT_BYTES_MAX, TenantId};
use carillon_core::{MessageId, Page, SLOTS, Slot, SlotRange, UserId};
use carillon_proto::v1;
use carillon_routing::query;
use tokio::time::Instant;

use crate::Gateway;
use crate::backend::Call;
use crate::unary::page_token::{TENANT_CONVERSATIONS, TENANT_USERS, TENANTS};

/// Maximum number of slots that one query reads.
const QUERY_SLOTS_MAX: u16 = 256;
/// Maximum number of users or conversations that one step of a count reads.
const COUNTED_MAX: usize = 4_096;

/// The slots from `first` on, in ranges for one query each.
fn ranges_from(first: Slot) -> impl Iterator<Item = SlotRange> {
    let firsts = (first.0..SLOTS).step_by(QUERY_SLOTS_MAX.into());
    firsts.map(|first| SlotRange {
        first: Slot(first),
        last: Slot((first + QUERY_SLOTS_MAX).min(SLOTS) - 1),
    })
}

impl Gateway {
    /// Reads a page of a tenant's users or conversations. After half of the time until `deadline`, the
    /// page ends early, and may be empty.
    pub async fn tenant_items(
        &self,
        (tenant, list): (&TenantId, TenantList),
        page: PageRequest<TenantPosition>,
        deadline: Instant,
    ) -> Result<Page<TenantItem, TenantPosition>, Failure> {
        let pause_at = Instant::now() + deadline.duration_since(Instant::now()) / 2;
        let first = page.after.as_ref().map_or(Slot(0), |after| after.slot);
        let mut items = Vec::new();
        for range in ranges_from(first) {
            if range.first != first && Instant::now() >= pause_at {
                let (slot, id) = (range.first, String::new());
                let next = Some(TenantPosition { slot, id });
                return Ok(Page { items, next });
            }
            let ask = |slots| {
                let (tenant, page) = (tenant.clone(), page.clone());
                self.query(
                    query::TenantItems {
                        slots,
                        tenant,
                        list,
                        page,
                    },
                    deadline,
                )
            };
            items.extend(self.router.ask_range(range, deadline, ask).await?.concat());
            if items.len() >= page.limit {
                items.truncate(page.limit);
                let next = items.last().map(|last| last.position.clone());
                return Ok(Page { items, next });
            }
        }
        Ok(Page { items, next: None })
    }
}

impl Call {
    fn tenant_named(&self, name: &str) -> Result<TenantId, Failure> {
        let tenancy = self.gateway.limits.tenancy;
        tenancy.named(name).ok_or_else(|| {
            let message = match tenancy.separator() {
                Some(separator) => format!(
                    "the name of the tenant is invalid; use 1 to {TENANT_BYTES_MAX} characters of a \
                     group id, without '{separator}'"
                ),
                None => "the cluster has no tenants; create it with cluster.tenant_separator".into(),
            };
            Failure::new(Reason::InvalidId, message).with("field", "tenant")
        })
    }

    pub(super) async fn list_tenants(
        &self,
        request: v1::ListTenantsRequest,
    ) -> Result<v1::ListTenantsResponse, Failure> {
        // Each name fails in a cluster without tenants.
        self.tenant_named("a")?;
        let page = TENANTS.page(request.page_size, &request.page_token)?;
        let (gateway, mut found) = (&self.gateway, BTreeSet::new());
        for range in ranges_from(Slot(0)) {
            let ask = |slots| {
                let (tenancy, page) = (gateway.limits.tenancy, page.clone());
                gateway.query(
                    query::TenantsOfSlots {
                        slots,
                        tenancy,
                        page,
                    },
                    self.deadline,
                )
            };
            found.extend(
                gateway
                    .router
                    .ask_range(range, self.deadline, ask)
                    .await?
                    .concat(),
            );
        }
        let ids = Vec::from_iter(found.into_iter().take(page.limit));
        Ok(v1::ListTenantsResponse {
            next_page_token: TENANTS.after(ids.last().filter(|_| ids.len() == page.limit)),
            tenants: self.tenants(ids).await?,
        })
    }

    pub(super) async fn get_tenant(
        &self,
        request: v1::GetTenantRequest,
    ) -> Result<v1::GetTenantResponse, Failure> {
        let id = self.tenant_named(&request.tenant)?;
        let tenant = self.tenants(vec![id.clone()]).await?.pop();
        let mut counts = None;
        if request.with_counts {
            let (users, conversations) = futures_util::try_join!(
                self.count((&id, TenantList::Users)),
                self.count((&id, TenantList::Conversations)),
            )?;
            counts = Some(v1::TenantCounts {
                users: users.items,
                conversations: conversations.items,
                entries: conversations.entries,
                incomplete: !(users.is_complete && conversations.is_complete),
            });
        }
        Ok(v1::GetTenantResponse { tenant, counts })
    }

    /// Counts a list, for at most half of the call's time.
    async fn count(&self, list: (&TenantId, TenantList)) -> Result<Count, Failure> {
        let until = Instant::now() + self.deadline.duration_since(Instant::now()) / 2;
        let (mut count, mut after, limit) = (Count::default(), None, COUNTED_MAX);
        while !count.is_complete && Instant::now() < until {
            let page = PageRequest { after, limit };
            let page = self.gateway.tenant_items(list, page, self.deadline).await?;
            count.items += page.items.len() as u64;
            count.entries += page.items.iter().map(|item| item.entries).sum::<u64>();
            count.is_complete = page.next.is_none();
            after = page.next;
        }
        Ok(count)
    }

    pub(super) async fn list_tenant_users(
        &self,
        request: v1::ListTenantUsersRequest,
    ) -> Result<v1::ListTenantUsersResponse, Failure> {
        let list = (&self.tenant_named(&request.tenant)?, TenantList::Users);
        let page = TENANT_USERS.page(request.page_size, &request.page_token)?;
        let page = self.gateway.tenant_items(list, page, self.deadline).await?;
        let ids = page
            .items
            .into_iter()
            .map(|item| UserId::parse(item.position.id));
        let ids: Vec<UserId> = ids.collect::<Result<_, _>>()?;
        Ok(v1::ListTenantUsersResponse {
            users: self.gateway.accounts.users(&ids, self.deadline).await?,
            next_page_token: TENANT_USERS.after(page.next.as_ref()),
        })
    }

    pub(super) async fn list_tenant_conversations(
        &self,
        request: v1::ListTenantConversationsRequest,
    ) -> Result<v1::ListTenantConversationsResponse, Failure> {
        let list = (
            &self.tenant_named(&request.tenant)?,
            TenantList::Conversations,
        );
        let page = TENANT_CONVERSATIONS.page(request.page_size, &request.page_token)?;
        let page = self.gateway.tenant_items(list, page, self.deadline).await?;
        Ok(v1::ListTenantConversationsResponse {
            conversation_ids: page
                .items
                .into_iter()
                .map(|item| item.position.id)
                .collect(),
            next_page_token: TENANT_CONVERSATIONS.after(page.next.as_ref()),
        })
    }

    pub(super) async fn update_tenant(
        &self,
        request: v1::UpdateTenantRequest,
    ) -> Result<v1::UpdateTenantResponse, Failure> {
        if request.retention_days.is_some() && matches!(self.caller, Caller::Console(_)) {
            let message = "a retention deletes data, so the console cannot set it; use an API key";
            return Err(Failure::new(Reason::NotAllowed, message));
        }
        let id = self.tenant_named(&request.tenant)?;
        let change = TenantChange::Update {
            tenant: id.clone(),
            budgets: request.budgets.map(|budgets| TenantBudgets {
                streams_max: budgets.streams_max,
                sends_per_s: budgets.sends_per_s,
                stored_bytes_per_day: budgets.stored_bytes_per_day,
            }),
            retention_days: request.retention_days,
            is_suspended: request.suspended,
        };
        let tenant = self.change_tenant(id, change).await?;
        let erasure = tenant.as_ref().and_then(|tenant| tenant.erasure);
        if erasure.is_some_and(|erasure| erasure.state() == v1::ErasureState::Running) {
            let message =
                "the erasure of the tenant is running; wait until GetTenant shows its end";
            return Err(Failure::new(Reason::ErasureRunning, message));
        }
        Ok(v1::UpdateTenantResponse { tenant })
    }

    pub(super) async fn erase_tenant(
        &self,
        request: v1::EraseTenantRequest,
    ) -> Result<v1::EraseTenantResponse, Failure> {
        let id = self.tenant_named(&request.tenant)?;
        let tenant = self
            .change_tenant(id.clone(), TenantChange::Erase(id))
            .await?;
        Ok(v1::EraseTenantResponse { tenant })
    }

    /// Executes a change, and returns the tenant after it. That read applies it on this node at once.
    async fn change_tenant(
        &self,
        id: TenantId,
        change: TenantChange,
    ) -> Result<Option<v1::Tenant>, Failure> {
        self.gateway
            .execute(&ChangeTenant { change }, self.deadline)
            .await?;
        Ok(self.tenants(vec![id]).await?.pop())
    }

    /// Reads tenants, in their order.
    async fn tenants(&self, ids: Vec<TenantId>) -> Result<Vec<v1::Tenant>, Failure> {
        let gateway = &self.gateway;
        let records = gateway
            .accounts
            .tenants
            .read(ids.clone(), self.deadline)
            .await?;
        let mut first_hidden = None;
        if records.iter().any(|record| record.erasure.is_some()) {
            let query = query::UnfinishedErasures { slot: ERASURE_SLOT };
            first_hidden = gateway.query(query, self.deadline).await?.first_hidden;
        }
        let defaults = gateway.limits.tenant_budgets;
        let tenants = ids.iter().zip(records).map(|(id, record)| v1::Tenant {
            name: id.name().to_owned(),
            budgets: Some(budgets(record.budgets)),
            effective_budgets: Some(budgets(record.budgets.or(defaults))),
            retention_days: record.retention_days,
            suspended: record.is_suspended,
            usage: Some(usage(&record)),
            erasure: record.erasure.map(|of| erasure(&record, of, first_hidden)),
        });
        Ok(tenants.collect())
    }
}

#[derive(Default)]
struct Count {
    items: u64,
    entries: u64,
    is_complete: bool,
}

fn budgets(budgets: TenantBudgets) -> v1::TenantBudgets {
    v1::TenantBudgets {
        streams_max: budgets.streams_max,
        sends_per_s: budgets.sends_per_s,
        stored_bytes_per_day: budgets.stored_bytes_per_day,
    }
}

fn usage(record: &TenantRecord) -> v1::TenantUsage {
    let now = now();
    let streams = record.streams.iter().filter(|of| now < of.expires_at);
    let today = record.today(now);
    v1::TenantUsage {
        streams: streams.map(|of| of.count).sum(),
        messages_today: today.messages,
        stored_bytes_today: today.bytes,
        messages_total: record.total.messages,
        stored_bytes_total: record.total.bytes,
    }
}

/// `first_hidden` is the number of the first erasure of any user whose data may still be in files.
fn erasure(
    record: &TenantRecord,
    erasure: TenantErasure,
    first_hidden: Option<MessageId>,
) -> v1::TenantErasure {
    let state = match erasure.hidden {
        None => v1::ErasureState::Running,
        Some(number) if first_hidden.is_some_and(|first| first < number) => {
            v1::ErasureState::Hidden
        }
        Some(_) => v1::ErasureState::Finished,
    };
    // The users are nearly all of the work, and the slots share them evenly.
    let percent = match record.walk.as_ref().filter(|_| erasure.hidden.is_none()) {
        Some(walk) if walk.list == TenantList::Conversations => 99,
        Some(walk) => {
            let slot = walk.after.as_ref().map_or(0, |after| after.slot.0);
            u32::from(slot) * 99 / u32::from(SLOTS)
        }
        None => 100,
    };
    v1::TenantErasure {
        state: state.into(),
        requested_at_ms: erasure.requested_at.0,
        hidden_at_ms: erasure.hidden.map_or(0, |number| number.at().0),
        percent,
    }
}
