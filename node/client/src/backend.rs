//! The calls of `carillon.v1.Backend`, for application backends.

use std::sync::Arc;
use std::time::Duration;

use carillon_proto::v1;

use crate::api::{owned, present};
use crate::caller::Caller;
use crate::credentials::Credentials;
use crate::endpoints::Endpoints;
use crate::error::ClientError;
use crate::ids::ConversationId;
use crate::stubs::{BackendRequest, backend};

/// Time limit for all attempts of one call together.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The API for application backends: manages users, imports and searches messages, and lists
/// rejected webhook events. Cheap to clone.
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
        let endpoints = Arc::new(Endpoints::new(endpoints, 0, credentials)?);
        Ok(Self {
            caller: Caller::new(endpoints, None, CALL_TIMEOUT, ATTEMPT_TIMEOUT)?,
        })
    }

    /// Makes any call with its request, such as a [`v1::SignOutUserRequest`].
    pub async fn call<R: BackendRequest>(&self, request: R) -> Result<R::Response, ClientError> {
        request.send(&self.caller).await
    }

    /// Changes the profiles and tags of up to 100 users. Fields that are not set stay unchanged.
    /// Returns the users after the change, in the given order.
    pub async fn update_users(
        &self,
        users: Vec<v1::UserUpdate>,
    ) -> Result<Vec<v1::User>, ClientError> {
        let request = v1::UpdateUsersRequest { users };
        Ok(backend::update_users(&self.caller, request).await?.users)
    }

    /// Returns up to 100 users, in the given order.
    pub async fn get_users(&self, users: &[&str]) -> Result<Vec<v1::User>, ClientError> {
        let request = v1::GetUsersRequest {
            user_ids: owned(users),
        };
        Ok(backend::get_users(&self.caller, request).await?.users)
    }

    /// Bans a user, either for `duration` or until [`BackendClient::reactivate_user`]. The user
    /// sees the reason. The duration is rounded up to whole seconds.
    pub async fn ban_user(
        &self,
        user: &str,
        duration: Option<Duration>,
        reason: &str,
    ) -> Result<v1::User, ClientError> {
        let seconds = duration.map_or(0, |duration| {
            let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
            u32::try_from(seconds.max(1)).unwrap_or(u32::MAX)
        });
        let request = v1::BanUserRequest {
            user_id: user.to_owned(),
            seconds,
            reason: reason.to_owned(),
        };
        present(
            backend::ban_user(&self.caller, request).await?.user,
            "ban_user",
        )
    }

    /// Reactivates a banned or deleted user.
    pub async fn reactivate_user(&self, user: &str) -> Result<v1::User, ClientError> {
        let request = v1::ReactivateUserRequest {
            user_id: user.to_owned(),
        };
        present(
            backend::reactivate_user(&self.caller, request).await?.user,
            "reactivate_user",
        )
    }

    /// Deletes a user: the user can no longer sign in and the profile becomes invisible. The user's
    /// messages and memberships remain.
    pub async fn delete_user(&self, user: &str) -> Result<v1::User, ClientError> {
        let request = v1::DeleteUserRequest {
            user_id: user.to_owned(),
        };
        let answer = backend::delete_user(&self.caller, request).await?;
        present(answer.user, "delete_user")
    }

    /// Ends the streams of all devices of a user.
    pub async fn sign_out_user(&self, user: &str) -> Result<(), ClientError> {
        let request = v1::SignOutUserRequest {
            user_id: user.to_owned(),
        };
        backend::sign_out_user(&self.caller, request).await?;
        Ok(())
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
        let answer = backend::import_messages(&self.caller, request).await?;
        Ok(answer.last_seq)
    }

    /// Searches users by name, id and attributes. An empty query returns all users with a stored
    /// profile, restriction or tags. A page may have fewer users than requested, or none, although
    /// there is a next page.
    pub async fn search_users(
        &self,
        query: &str,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::SearchUsersResponse, ClientError> {
        let request = v1::SearchUsersRequest {
            query: query.to_owned(),
            page_size,
            page_token: page_token.to_owned(),
        };
        backend::search_users(&self.caller, request).await
    }

    /// Like [`BackendClient::search_users`], for groups, channels and rooms.
    pub async fn search_groups(
        &self,
        query: &str,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::SearchGroupsResponse, ClientError> {
        let request = v1::SearchGroupsRequest {
            query: query.to_owned(),
            page_size,
            page_token: page_token.to_owned(),
        };
        backend::search_groups(&self.caller, request).await
    }

    /// Searches the messages of all conversations, or of one, regardless of its members.
    pub async fn search_messages(
        &self,
        request: v1::SearchRequest,
    ) -> Result<v1::SearchResponse, ClientError> {
        backend::search_messages(&self.caller, request).await
    }

    /// Returns a page of the webhook events that the application backend has rejected, oldest
    /// rejection first. `page_token` is empty for the first page. `page_size` 0 means the server's
    /// default of 50. The API key also needs the scope `chat.read`.
    pub async fn list_dead_letters(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListDeadLettersResponse, ClientError> {
        let request = v1::ListDeadLettersRequest {
            page_size,
            page_token: page_token.to_owned(),
        };
        backend::list_dead_letters(&self.caller, request).await
    }

    /// Deletes up to 100 events from the dead-letter list, by their ids. Unknown ids are ignored.
    pub async fn delete_dead_letters(&self, events: &[&str]) -> Result<(), ClientError> {
        let request = v1::DeleteDeadLettersRequest { ids: owned(events) };
        backend::delete_dead_letters(&self.caller, request).await?;
        Ok(())
    }
}
