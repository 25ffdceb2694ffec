//! One function for each call of the contract. [`Caller::call`] retries them.
//!
//! They return boxed futures, so that their code is compiled only once in this crate, and not in
//! every program that awaits them.

use carillon_proto::admin::admin_client::AdminClient;
use carillon_proto::v1::backend_client::BackendClient;
use carillon_proto::v1::chat_client::ChatClient;
use carillon_proto::v1::moderation_client::ModerationClient;
use futures_util::future::BoxFuture;

use crate::caller::{ANSWER_BYTES_MAX, Caller};
use crate::error::ClientError;

/// Defines the functions of a service, for the generated client that is named `Stub`.
macro_rules! stubs {
    (
        unary { $($name:ident($request:ty) -> $response:ty;)* }
        server_streaming { $($stream:ident($stream_request:ty) -> $item:ty;)* }
    ) => {
        $(stubs!($name($request) -> $response);)*
        $(stubs!($stream($stream_request) -> tonic::Streaming<$item>);)*
    };
    ($name:ident($request:ty) -> $response:ty) => {
        pub(crate) fn $name(
            caller: &Caller,
            request: $request,
        ) -> BoxFuture<'_, Result<$response, ClientError>> {
            Box::pin(caller.call(stringify!($name), request, async |transport, request| {
                let mut stub = Stub::new(transport).max_decoding_message_size(ANSWER_BYTES_MAX);
                stub.$name(request).await
            }))
        }
    };
}

mod chat {
    use super::{ANSWER_BYTES_MAX, BoxFuture, Caller, ChatClient as Stub, ClientError};
    carillon_proto::chat_methods!(stubs);
}

/// The request of a unary call of `carillon.v1.Chat`, for [`crate::Api::call`].
pub trait ChatRequest: Clone + Send + Sync + 'static {
    /// The response of the call.
    type Response: Send + 'static;

    #[doc(hidden)]
    fn send(self, caller: &Caller) -> BoxFuture<'_, Result<Self::Response, ClientError>>;
}

macro_rules! chat_requests {
    (unary { $($name:ident($request:ty) -> $response:ty;)* } server_streaming {}) => {$(
        impl ChatRequest for $request {
            type Response = $response;

            fn send(self, caller: &Caller) -> BoxFuture<'_, Result<$response, ClientError>> {
                chat::$name(caller, self)
            }
        }
    )*};
}
carillon_proto::chat_methods!(chat_requests);

mod backend {
    use super::{ANSWER_BYTES_MAX, BackendClient as Stub, BoxFuture, Caller, ClientError};
    carillon_proto::backend_methods!(stubs);
}

mod moderation {
    use super::{ANSWER_BYTES_MAX, BoxFuture, Caller, ClientError, ModerationClient as Stub};
    carillon_proto::moderation_methods!(stubs);
}

/// The request of a call of `carillon.v1.Backend` or `carillon.v1.Moderation`, for
/// [`crate::BackendClient::call`].
pub trait BackendRequest {
    /// The response of the call.
    type Response;

    #[doc(hidden)]
    fn send(self, caller: &Caller) -> BoxFuture<'_, Result<Self::Response, ClientError>>;
}

macro_rules! backend_requests {
    (unary { $($name:ident($request:ty) -> $response:ty;)* } server_streaming {}) => {$(
        impl BackendRequest for $request {
            type Response = $response;

            fn send(self, caller: &Caller) -> BoxFuture<'_, Result<$response, ClientError>> {
                backend::$name(caller, self)
            }
        }
    )*};
}
carillon_proto::backend_methods!(backend_requests);

macro_rules! moderation_requests {
    (unary { $($name:ident($request:ty) -> $response:ty;)* } server_streaming {}) => {$(
        impl BackendRequest for $request {
            type Response = $response;

            fn send(self, caller: &Caller) -> BoxFuture<'_, Result<$response, ClientError>> {
                moderation::$name(caller, self)
            }
        }
    )*};
}
carillon_proto::moderation_methods!(moderation_requests);

pub(crate) mod admin {
    use super::{ANSWER_BYTES_MAX, AdminClient as Stub, BoxFuture, Caller, ClientError};
    carillon_proto::admin_methods!(stubs);
}
