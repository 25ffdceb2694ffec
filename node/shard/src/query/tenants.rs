//! The queries about tenants. They check no access, because only nodes and the application backend ask.

use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_routing::query;

use crate::query::{Answerable, QueryError};

/// Maximum number of due tenants in an answer. Their walks take their steps at the same time.
const DUE_MAX: usize = 4;

impl Answerable for query::Tenants {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let tenants = self.tenants.iter();
        Ok(tenants.map(|tenant| read::tenant(view, tenant)).collect())
    }
}

impl Answerable for query::DueTenants {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let due = read::due_tenants(view, self.now, DUE_MAX).into_iter();
        Ok(Vec::from_iter(due.map(|tenant| {
            let record = read::tenant(view, &tenant);
            (tenant, record)
        })))
    }
}

impl Answerable for query::TenantsOfSlots {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let after = (self.tenancy, self.page.after.as_ref());
        Ok(read::tenants(view, self.slots, after, self.page.limit))
    }
}

impl Answerable for query::TenantItems {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let (list, after) = ((&self.tenant, self.list), self.page.after.as_ref());
        Ok(read::tenant_items(
            view,
            self.slots,
            list,
            after,
            self.page.limit,
        ))
    }
}
