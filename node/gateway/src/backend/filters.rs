//! `GetFilters`, `UpdateFilters` and `TestFilters`: moderators manage the words and domains that
//! the cluster rejects, masks or reports. [`crate::intake::filters`] does the work.

use carillon_api::error::Failure;
use carillon_proto::v1;

use crate::backend::Call;

impl Call {
    pub(super) async fn get_filters(
        &self,
        _: v1::GetFiltersRequest,
    ) -> Result<v1::GetFiltersResponse, Failure> {
        let filters = self.gateway.intake.filters.get(self.deadline).await?;
        Ok(v1::GetFiltersResponse { filters })
    }

    pub(super) async fn update_filters(
        &self,
        request: v1::UpdateFiltersRequest,
    ) -> Result<v1::UpdateFiltersResponse, Failure> {
        let filters = &self.gateway.intake.filters;
        let filter_count = filters.update(request, self.deadline).await? as u32;
        Ok(v1::UpdateFiltersResponse { filter_count })
    }

    pub(super) async fn test_filters(
        &self,
        request: v1::TestFiltersRequest,
    ) -> Result<v1::TestFiltersResponse, Failure> {
        let filters = &self.gateway.intake.filters;
        filters.test(request, self.deadline).await
    }
}
