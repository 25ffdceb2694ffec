//! `EraseUser` and `GetErasure`: the application backend erases a user, and follows the progress.
//!
//! The call stores a request, and erases the user's own records. The leader of the shard with all requests
//! does the rest in the background, and records each step there.

use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_core::command::{ChangeErasure, ErasureChange};
use carillon_core::records::{ERASURE_SLOT, ErasureProgress};
use carillon_core::users::AccountChange;
use carillon_core::{TimestampMs, UserId};
use carillon_proto::v1;
use carillon_routing::query;
use tokio::time::{Instant, sleep};

use crate::backend::Call;

/// How long `EraseUser` waits until the data is hidden. An ordinary user needs about a second.
const HIDDEN_WAIT_MAX: Duration = Duration::from_secs(3);
/// Interval between two reads of the progress meanwhile. Another node does the work.
const READ_INTERVAL: Duration = Duration::from_millis(100);

impl Call {
    pub(super) async fn erase_user(
        &self,
        request: v1::EraseUserRequest,
    ) -> Result<v1::EraseUserResponse, Failure> {
        let user = UserId::parse(request.user_id)?;
        // The wait leaves half of the call's time for its last read.
        let started = Instant::now();
        let until = started + HIDDEN_WAIT_MAX.min(self.deadline.duration_since(started) / 2);

        // The request comes first, so that no failure leaves an erasure half done.
        let change = ErasureChange::Request(user.clone());
        let command = ChangeErasure { change };
        self.gateway.execute(&command, self.deadline).await?;
        self.change_account(user.clone(), AccountChange::Erase)
            .await?;
        loop {
            let erasure = self.erasure_of(&user).await?;
            if erasure.state() != v1::ErasureState::Running || Instant::now() >= until {
                let erasure = Some(erasure);
                return Ok(v1::EraseUserResponse { erasure });
            }
            sleep(READ_INTERVAL).await;
        }
    }

    pub(super) async fn get_erasure(
        &self,
        request: v1::GetErasureRequest,
    ) -> Result<v1::GetErasureResponse, Failure> {
        let erasure = Some(self.erasure_of(&UserId::parse(request.user_id)?).await?);
        Ok(v1::GetErasureResponse { erasure })
    }

    /// Rejects a user whose erasure would still delete what they write next.
    pub(super) async fn check_not_erasing(&self, user: &UserId) -> Result<(), Failure> {
        match self.progress_of(user).await {
            Ok(Some(ErasureProgress { hidden: None, .. })) => {
                let message = format!(
                    "the erasure of {user} is running; wait until GetErasure shows its end"
                );
                Err(Failure::new(Reason::ErasureRunning, message))
            }
            // Cluster version 1 has no such erasures.
            Err(failure) if failure.reason != Reason::UpgradeNotFinalized => Err(failure),
            _ => Ok(()),
        }
    }

    async fn progress_of(&self, user: &UserId) -> Result<Option<ErasureProgress>, Failure> {
        let (slot, user) = (ERASURE_SLOT, user.clone());
        let query = query::Erasure { slot, user };
        self.gateway.query(query, self.deadline).await
    }

    async fn erasure_of(&self, user: &UserId) -> Result<v1::Erasure, Failure> {
        let progress = self.progress_of(user).await?.ok_or_else(|| {
            Failure::new(Reason::ErasureNotFound, format!("{user} was never erased"))
        })?;
        let state = match (progress.hidden, progress.finished_at) {
            (None, _) => v1::ErasureState::Running,
            (Some(_), None) => v1::ErasureState::Hidden,
            (Some(_), Some(_)) => v1::ErasureState::Finished,
        };
        let millis = |at: Option<TimestampMs>| at.unwrap_or_default().0;
        let deadline_ms = self.gateway.limits.erasure_deadline.as_millis();
        let deadline_ms = i64::try_from(deadline_ms).unwrap_or(i64::MAX);
        Ok(v1::Erasure {
            user_id: user.to_string(),
            state: state.into(),
            requested_at_ms: progress.requested_at.0,
            hidden_at_ms: millis(progress.hidden.map(|number| number.at())),
            finished_at_ms: millis(progress.finished_at),
            deadline_ms: progress.requested_at.0.saturating_add(deadline_ms),
        })
    }
}
