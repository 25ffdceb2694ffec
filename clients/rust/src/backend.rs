//! The calls of `carillon.v1.Backend` and `carillon.v1.Moderation`, for application backends.
//!
//! An application backend is the program of the product that embeds the chat. It authenticates with
//! an API key, whose scopes decide which calls it may make. `Caller` retries each call on the
//! endpoints in turn.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_proto::client::BackendRequest;
use carillon_proto::v1;

use crate::api::present;
use crate::caller::{Caller, decode};
use crate::credentials::Credentials;
use crate::endpoints::Endpoints;
use crate::error::ClientError;
use crate::ids::ConversationId;

/// Time limit for all attempts of one call together.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Half of [`CALL_TIMEOUT`], so that a node that hangs leaves time for another one.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The API for application backends: manages users, imports and searches messages, sends
/// notifications, and lists rejected webhook events. Cheap to clone.
///
/// To act as a user, use [`crate::Api`] with an API key.
#[derive(Debug, Clone)]
pub struct BackendClient {
    caller: Caller,
}

impl BackendClient {
    /// Creates a client that uses the client ports of these nodes, `host:port`, in turn.
    /// `credentials` need an API key with the scope `users`. Must be called within a tokio runtime.
    /// Connects at the first call.
    pub fn new(endpoints: &[String], credentials: Credentials) -> Result<Self, ClientError> {
        let endpoints = Arc::new(Endpoints::new(endpoints, credentials)?);
        Ok(Self {
            // `None`: the calls carry no identity in their metadata, only the credentials.
            caller: Caller::new(endpoints, None, CALL_TIMEOUT, ATTEMPT_TIMEOUT)?,
        })
    }

    /// Makes any call with its request, such as a [`v1::SignOutUserRequest`]. Calls of
    /// `carillon.v1.Moderation`, such as a [`v1::ListReportsRequest`], need the scope `moderation`.
    pub async fn call<R: BackendRequest>(&self, request: R) -> Result<R::Response, ClientError> {
        // `Chat` takes some of the same requests, so `R::PATH` may name its method instead.
        decode::<R>(
            self.caller
                .unary(R::BACKEND_PATH, request.encoded())
                .await?,
        )
    }

    /// Like [`Self::call`], for a method that is known only at run time. `path` is an
    /// [`Rpc::PATH`](crate::Rpc::PATH). The request and the response are encoded in protobuf.
    pub async fn call_encoded(
        &self,
        path: &'static str,
        request: Bytes,
    ) -> Result<Bytes, ClientError> {
        self.caller.unary(path, request).await
    }

    /// Changes the profiles and tags of up to 100 users. Fields that are not set stay unchanged.
    /// Returns the users after the change, in the given order.
    pub async fn update_users(
        &self,
        users: Vec<v1::UserUpdate>,
    ) -> Result<Vec<v1::User>, ClientError> {
        let request = v1::UpdateUsersRequest { users };
        Ok(self.call(request).await?.users)
    }

    /// Bans a user, either for `duration` or until a [`v1::ReactivateUserRequest`]. The user
    /// sees the reason. The duration is rounded up to whole seconds.
    pub async fn ban_user(
        &self,
        user: &str,
        duration: Option<Duration>,
        reason: &str,
    ) -> Result<v1::User, ClientError> {
        // 0 means a ban without an end, so even the shortest duration must become 1.
        let seconds = duration.map_or(0, |duration| {
            let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
            u32::try_from(seconds.max(1)).unwrap_or(u32::MAX)
        });
        let request = v1::BanUserRequest {
            user_id: user.to_owned(),
            seconds,
            reason: reason.to_owned(),
        };
        present(self.call(request).await?.user, "ban_user")
    }

    /// Revokes all tokens that a user has now, and those of the next `auth.clock_skew`. A
    /// [`v1::RevokeTokensRequest`] can name an exact time instead.
    pub async fn revoke_tokens(&self, user: &str) -> Result<v1::User, ClientError> {
        let request = v1::RevokeTokensRequest {
            user_id: user.to_owned(),
            // 0 selects the latest time that the cluster accepts.
            issued_before_ms: 0,
        };
        present(self.call(request).await?.user, "revoke_tokens")
    }

    /// Sends a test notification to each push target of a user. Returns the devices that have one,
    /// each with its provider's answer in `last_result`. It waits longer than other calls.
    pub async fn test_push_targets(&self, user: &str) -> Result<Vec<v1::Device>, ClientError> {
        let user_id = user.to_owned();
        // A node waits for the providers, so the client extends the time limits for this method.
        let request = v1::TestPushTargetsRequest { user_id };
        let answer = self.call(request).await?;
        Ok(answer.devices)
    }

    /// Imports up to 500 messages from another system into a conversation, starting at position
    /// `first_seq`. Returns the seq of the last one. The same call can be repeated.
    pub async fn import_messages(
        &self,
        conversation: impl Into<ConversationId>,
        first_seq: u64,
        messages: Vec<v1::ImportedMessage>,
    ) -> Result<u64, ClientError> {
        let request = v1::ImportMessagesRequest {
            conversation_id: conversation.into().into(),
            first_seq,
            messages,
        };
        let answer = self.call(request).await?;
        Ok(answer.last_seq)
    }
}
