//! `carillon.v1.Backend`: the application backend's API for users, search, import, dead letters and
//! notifications.
//!
//! Owner of no state. Callers are authorized, and their calls recorded in the audit log, before the
//! generated server runs.

mod dead_letters;
mod diagnosis;
mod filters;
mod groups;
mod import;
mod inspection;
mod media;
mod messages;
mod moderation;
mod push;
mod reports;
mod revocation;
mod search_names;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use carillon_auth::caller::{AuthorizationError, Caller};
use carillon_core::command::{ChangeAccount, ChangeProfile, RoutedCommand};
use carillon_core::files::Holder;
use carillon_core::records::UserRecord;
use carillon_core::users::{AccountChange, LOCKED_FIELDS_MAX, ProfileChange, ProfileField};
use carillon_core::{TimestampMs, UserId, UserTag};
use carillon_proto::methods::Method;
use carillon_proto::v1;
use carillon_proto::v1::backend_server::{self, BackendServer, SERVICE_NAME};
use futures_util::{StreamExt, TryStreamExt};
use http::{Request, Response};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower_service::Service;

use crate::accounts::{check_count, parse_users, profile_change};
use crate::admission::bound_keys::{self, BackendRequest};
pub use crate::backend::moderation::ModerationService;
use crate::service::{counted, timeout};
use crate::unary::deadline;
use crate::{Gateway, history};
use carillon_base::clock::now;
use carillon_base::convert::user;
use carillon_base::error::{Failure, Reason};
use carillon_base::limits::{
    BAN_SECONDS_MAX, QUERIES_CONCURRENT_MAX, REQUEST_BYTES_MAX, USER_TAGS_MAX, text,
};
use carillon_base::security::denied;

const MS_PER_SECOND: i64 = 1_000;

/// The service for the application backend.
#[derive(Clone)]
pub struct BackendService {
    gateway: Arc<Gateway>,
    inner: BackendServer<Users>,
}

impl BackendService {
    pub(super) fn new(gateway: Arc<Gateway>) -> Self {
        let users = Users {
            gateway: gateway.clone(),
        };
        Self {
            gateway,
            inner: BackendServer::new(users).max_decoding_message_size(REQUEST_BYTES_MAX),
        }
    }
}

/// Authenticates the caller, and checks with `may` that they can use the service.
fn admit(
    gateway: &Gateway,
    request: &mut Request<Body>,
    may: fn(&Caller) -> Result<(), AuthorizationError>,
) -> Result<(), Failure> {
    let caller = crate::admission::guard::caller(&gateway.admission.security, request)?;
    if let Err(why) = may(&caller) {
        let failure = denied(&why);
        gateway.audit().record_denial(&caller, &*request, &failure);
        crate::rejections::record_unadmitted(Some(&caller), &*request, &failure);
        return Err(failure);
    }
    request.extensions_mut().insert(caller);
    let method = Method::at(request.uri().path());
    gateway.check_standby(method)?;
    history::check_header(&gateway.cluster, request.headers())
}

impl NamedService for BackendService {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<Request<Body>> for BackendService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Err(failure) = admit(&self.gateway, &mut request, Caller::may_manage_users) {
            return Box::pin(ready(Ok(failure.into_status().into_http())));
        }
        let method = Method::at(request.uri().path()).map(Method::name);
        let metrics = self.gateway.metrics.clone();
        let timeout = timeout(request.headers());
        let (audit, mut inner) = (self.gateway.audit(), self.inner.clone());
        let call = audit.record(request, move |request| inner.call(request));
        Box::pin(counted(metrics, (method, timeout), call))
    }
}

/// Implements the generated traits `Backend` and `Moderation`.
#[derive(Clone)]
struct Users {
    gateway: Arc<Gateway>,
}

/// One call, with its caller and deadline.
struct Call {
    gateway: Arc<Gateway>,
    by: Caller,
    deadline: Instant,
}

impl Users {
    fn begin<R: 'static>(&self, request: tonic::Request<R>) -> Result<(Call, R), Failure> {
        let by = request.extensions().get::<Caller>().cloned();
        let call = Call {
            gateway: self.gateway.clone(),
            by: by.ok_or_else(|| Failure::internal("the call was not authenticated"))?,
            deadline: deadline(request.metadata(), self.gateway.limits.op_timeout).0,
        };
        bound_keys::check_backend_call(&call.by, BackendRequest::Decoded(request.get_ref()))?;
        Ok((call, request.into_inner()))
    }

    async fn change<R: 'static>(
        &self,
        request: tonic::Request<R>,
        change: impl FnOnce(R) -> Result<(String, AccountChange), Failure>,
    ) -> Result<Option<v1::User>, Status> {
        let (call, request) = self.begin(request)?;
        let (user_id, change) = change(request)?;
        let user = UserId::parse(user_id).map_err(Failure::from)?;
        Ok(Some(call.change(user, change).await?))
    }
}

impl Call {
    /// Executes a change of a user, and returns the user after it.
    async fn execute<C>(&self, id: &UserId, command: &C) -> Result<v1::User, Failure>
    where
        C: RoutedCommand<Reply = Box<UserRecord>>,
    {
        let record = self.gateway.execute(command, self.deadline).await?;
        Ok(user(id, &record, now()))
    }

    async fn change(&self, user: UserId, change: AccountChange) -> Result<v1::User, Failure> {
        let changes_posts = matches!(
            change,
            AccountChange::Ban { .. } | AccountChange::Delete | AccountChange::Reactivate
        );
        let command = ChangeAccount {
            user: user.clone(),
            change,
        };
        let changed = self.execute(&user, &command).await;
        // After an error the account may be changed nevertheless.
        self.gateway.accounts.cache.invalidate(&user);
        let account = changed?;
        let accounts = &self.gateway.accounts;
        accounts.announce_account(&account, self.deadline).await?;
        if changes_posts {
            accounts.announce_to_followers(&user, self.deadline).await?;
        }
        Ok(account)
    }

    async fn update(&self, users: Vec<v1::UserUpdate>) -> Result<Vec<v1::User>, Failure> {
        check_count(users.len())?;
        let mut changes = Vec::with_capacity(users.len());
        for one in users {
            let user = UserId::parse(one.user_id)?;
            let change = ProfileChange {
                tags: one.tags.map(tags).transpose()?,
                locked_fields: one.locked_fields.map(locked_fields).transpose()?,
                ..profile_change(one.update.unwrap_or_default())?
            };
            changes.push((user, Box::new(change)));
        }
        let changes = changes.into_iter().map(|(id, change)| async move {
            let picture = change.avatar_url.as_ref();
            let (intake, holder) = (&self.gateway.intake, Holder::User(id.clone()));
            intake.store_picture(holder, &id, picture).await?;
            let user = id.clone();
            self.execute(&id, &ChangeProfile { user, change }).await
        });
        futures_util::stream::iter(changes)
            .buffered(QUERIES_CONCURRENT_MAX)
            .try_collect()
            .await
    }
}

/// Parses a user's tags and checks their number.
fn tags(tags: v1::UserTags) -> Result<Vec<UserTag>, Failure> {
    let tags = tags.tags.into_iter().map(UserTag::parse);
    let tags: BTreeSet<UserTag> = tags.collect::<Result<_, _>>()?;
    if tags.len() > USER_TAGS_MAX {
        let (max, actual) = (USER_TAGS_MAX as u64, tags.len() as u64);
        return Err(Failure::argument_limit("user_tags_max", max, actual));
    }
    Ok(tags.into_iter().collect())
}

/// Parses a user's locked fields and checks their number.
fn locked_fields(locked: v1::LockedFields) -> Result<Vec<ProfileField>, Failure> {
    if locked.fields.len() > LOCKED_FIELDS_MAX {
        let (max, actual) = (LOCKED_FIELDS_MAX as u64, locked.fields.len() as u64);
        return Err(Failure::argument_limit("locked_fields_max", max, actual));
    }
    let mut fields = BTreeSet::new();
    for text in &locked.fields {
        fields.insert(ProfileField::parse(text).ok_or_else(|| {
            let message = format!("cannot lock {text:?}; use {}", ProfileField::FORMS);
            Failure::new(Reason::InvalidRequest, message)
        })?);
    }
    Ok(fields.into_iter().collect())
}

#[tonic::async_trait]
impl backend_server::Backend for Users {
    async fn import_messages(
        &self,
        request: tonic::Request<v1::ImportMessagesRequest>,
    ) -> Result<tonic::Response<v1::ImportMessagesResponse>, Status> {
        let (call, request) = self.begin(request)?;
        let last_seq = call.import(request).await?;
        Ok(v1::ImportMessagesResponse { last_seq }.into())
    }

    async fn import_annotations(
        &self,
        request: tonic::Request<v1::ImportAnnotationsRequest>,
    ) -> Result<tonic::Response<v1::ImportAnnotationsResponse>, Status> {
        let (call, request) = self.begin(request)?;
        let rejected = call.import_annotations(request).await?;
        Ok(v1::ImportAnnotationsResponse { rejected }.into())
    }

    async fn search_users(
        &self,
        request: tonic::Request<v1::SearchUsersRequest>,
    ) -> Result<tonic::Response<v1::SearchUsersResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.search_users(request).await?.into())
    }

    async fn search_groups(
        &self,
        request: tonic::Request<v1::SearchGroupsRequest>,
    ) -> Result<tonic::Response<v1::SearchGroupsResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.search_groups(request).await?.into())
    }

    async fn search_messages(
        &self,
        request: tonic::Request<v1::SearchRequest>,
    ) -> Result<tonic::Response<v1::SearchResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.search_messages(request).await?.into())
    }

    async fn list_dead_letters(
        &self,
        request: tonic::Request<v1::ListDeadLettersRequest>,
    ) -> Result<tonic::Response<v1::ListDeadLettersResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.list_dead_letters(request).await?.into())
    }

    async fn delete_dead_letters(
        &self,
        request: tonic::Request<v1::DeleteDeadLettersRequest>,
    ) -> Result<tonic::Response<v1::DeleteDeadLettersResponse>, Status> {
        let (call, request) = self.begin(request)?;
        call.delete_dead_letters(request.ids).await?;
        Ok(v1::DeleteDeadLettersResponse {}.into())
    }

    async fn retry_dead_letters(
        &self,
        request: tonic::Request<v1::RetryDeadLettersRequest>,
    ) -> Result<tonic::Response<v1::RetryDeadLettersResponse>, Status> {
        let (call, request) = self.begin(request)?;
        let events = call.retry_dead_letters(request.ids).await?;
        Ok(v1::RetryDeadLettersResponse { events }.into())
    }

    async fn test_webhook(
        &self,
        request: tonic::Request<v1::TestWebhookRequest>,
    ) -> Result<tonic::Response<v1::TestWebhookResponse>, Status> {
        let (call, _) = self.begin(request)?;
        Ok(call.test_webhook().await?.into())
    }

    async fn list_recent_errors(
        &self,
        request: tonic::Request<v1::ListRecentErrorsRequest>,
    ) -> Result<tonic::Response<v1::ListRecentErrorsResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.list_recent_errors(request).await?.into())
    }

    async fn check_token(
        &self,
        request: tonic::Request<v1::CheckTokenRequest>,
    ) -> Result<tonic::Response<v1::CheckTokenResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.check_token(&request.token).await?.into())
    }

    async fn send_notification(
        &self,
        request: tonic::Request<v1::SendNotificationRequest>,
    ) -> Result<tonic::Response<v1::SendNotificationResponse>, Status> {
        let (call, request) = self.begin(request)?;
        call.send_notification(request).await?;
        Ok(v1::SendNotificationResponse {}.into())
    }

    async fn test_push_targets(
        &self,
        request: tonic::Request<v1::TestPushTargetsRequest>,
    ) -> Result<tonic::Response<v1::TestPushTargetsResponse>, Status> {
        let (call, request) = self.begin(request)?;
        let devices = call.test_push_targets(request.user_id).await?;
        Ok(v1::TestPushTargetsResponse { devices }.into())
    }

    async fn update_users(
        &self,
        request: tonic::Request<v1::UpdateUsersRequest>,
    ) -> Result<tonic::Response<v1::UpdateUsersResponse>, Status> {
        let (call, request) = self.begin(request)?;
        let users = call.update(request.users).await?;
        Ok(v1::UpdateUsersResponse { users }.into())
    }

    async fn inspect_user(
        &self,
        request: tonic::Request<v1::InspectUserRequest>,
    ) -> Result<tonic::Response<v1::InspectUserResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.inspect_user(request.user_id).await?.into())
    }

    async fn inspect_conversation(
        &self,
        request: tonic::Request<v1::InspectConversationRequest>,
    ) -> Result<tonic::Response<v1::InspectConversationResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.inspect_conversation(request).await?.into())
    }

    async fn explain_delivery(
        &self,
        request: tonic::Request<v1::ExplainDeliveryRequest>,
    ) -> Result<tonic::Response<v1::ExplainDeliveryResponse>, Status> {
        let (call, request) = self.begin(request)?;
        Ok(call.explain_delivery(request).await?.into())
    }

    async fn get_users(
        &self,
        request: tonic::Request<v1::GetUsersRequest>,
    ) -> Result<tonic::Response<v1::GetUsersResponse>, Status> {
        let (call, request) = self.begin(request)?;
        let users = parse_users(request.user_ids)?;
        let users = call.gateway.accounts.users(&users, call.deadline).await?;
        Ok(v1::GetUsersResponse { users }.into())
    }

    async fn ban_user(
        &self,
        request: tonic::Request<v1::BanUserRequest>,
    ) -> Result<tonic::Response<v1::BanUserResponse>, Status> {
        let ban = |request: v1::BanUserRequest| {
            if request.seconds > BAN_SECONDS_MAX {
                let (max, actual) = (BAN_SECONDS_MAX.into(), request.seconds.into());
                return Err(Failure::argument_limit("ban_seconds_max", max, actual));
            }
            let length_ms = i64::from(request.seconds) * MS_PER_SECOND;
            let until = (length_ms > 0).then(|| TimestampMs(now().0 + length_ms));
            let reason = text("ban_reason_bytes_max", request.reason)?;
            Ok((request.user_id, AccountChange::Ban { until, reason }))
        };
        let user = self.change(request, ban).await?;
        Ok(v1::BanUserResponse { user }.into())
    }

    async fn reactivate_user(
        &self,
        request: tonic::Request<v1::ReactivateUserRequest>,
    ) -> Result<tonic::Response<v1::ReactivateUserResponse>, Status> {
        let user = self.change(request, |request| {
            Ok((request.user_id, AccountChange::Reactivate))
        });
        let user = user.await?;
        Ok(v1::ReactivateUserResponse { user }.into())
    }

    async fn delete_user(
        &self,
        request: tonic::Request<v1::DeleteUserRequest>,
    ) -> Result<tonic::Response<v1::DeleteUserResponse>, Status> {
        let user = self.change(request, |request| {
            Ok((request.user_id, AccountChange::Delete))
        });
        let user = user.await?;
        Ok(v1::DeleteUserResponse { user }.into())
    }

    async fn revoke_tokens(
        &self,
        request: tonic::Request<v1::RevokeTokensRequest>,
    ) -> Result<tonic::Response<v1::RevokeTokensResponse>, Status> {
        let (call, request) = self.begin(request)?;
        let user = Some(call.revoke_tokens(request).await?);
        Ok(v1::RevokeTokensResponse { user }.into())
    }

    async fn sign_out_user(
        &self,
        request: tonic::Request<v1::SignOutUserRequest>,
    ) -> Result<tonic::Response<v1::SignOutUserResponse>, Status> {
        let user = self.change(request, |request| {
            Ok((request.user_id, AccountChange::SignOut))
        });
        user.await?;
        Ok(v1::SignOutUserResponse {}.into())
    }
}
