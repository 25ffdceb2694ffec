//! What all gRPC services of a node share: the table of handlers, and the framing of answers.
//!
//! Only a handler knows the types of its method. All code around it works on encoded messages, so
//! it is compiled once.

use std::sync::Arc;

use bytes::Bytes;
use carillon_proto::codec::{BytesCodec, has_unknown_content};
use carillon_proto::json::descriptor;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use prost::{DecodeError, Message, Name};
use tonic::Status;
use tonic::body::Body;
use tonic::codec::{EncodeBody, Encoder};
use tonic::metadata::GRPC_CONTENT_TYPE;

use crate::error::{Failure, Reason};

/// The encoded response of a call.
pub enum Answer {
    /// The response of a unary method.
    Message(Bytes),
    /// The responses of a streaming method. An error ends them.
    Stream(BoxStream<'static, Result<Bytes, Status>>),
}

impl Answer {
    /// Encodes the response of a unary method.
    pub fn message(response: &impl Message) -> Self {
        Self::Message(response.encode_to_vec().into())
    }

    /// Encodes the responses of a streaming method.
    pub fn stream<M: Message + 'static>(
        responses: impl Stream<Item = Result<M, Status>> + Send + 'static,
    ) -> Self {
        Self::Stream(responses.map_ok(|one| one.encode_to_vec().into()).boxed())
    }

    /// Converts the answer to a gRPC response.
    pub fn into_http(self) -> http::Response<Body> {
        let messages = match self {
            Self::Message(message) => stream::iter([Ok(message)]).boxed(),
            Self::Stream(messages) => messages,
        };
        respond(BytesCodec, messages)
    }
}

/// The gRPC response with these messages. `encoder` writes them directly into the send buffer.
pub fn respond<E: Encoder<Error = Status> + Send + 'static>(
    encoder: E,
    messages: BoxStream<'static, Result<E::Item, Status>>,
) -> http::Response<Body> {
    // No compression, and no limit for the size of a message.
    let body = EncodeBody::new_server(encoder, messages, None, Default::default(), None);
    let mut response = http::Response::new(Body::new(body));
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// Decodes a request.
///
/// # Errors
/// `INVALID_REQUEST`. `INVALID_CONTENT` for an unknown field in a `Content`: without the field,
/// readers would get another message than the one that was sent.
pub fn decode<R: Name + Default>(encoded: Bytes) -> Result<R, Failure> {
    let request = R::decode(encoded.clone()).map_err(malformed)?;
    // prost drops unknown fields, so the message is then shorter than its encoding. Only then is
    // the slower search needed, and only the client API has a `Content`.
    if R::PACKAGE == "carillon.v1" && request.encoded_len() < encoded.len() {
        check_content_is_known(R::NAME, &encoded)?;
    }
    Ok(request)
}

fn check_content_is_known(request: &str, encoded: &[u8]) -> Result<(), Failure> {
    // `false`: the search starts outside of a `Content`. `None` would mean malformed bytes, which
    // prost has just ruled out.
    if has_unknown_content(&descriptor(request), encoded, false) == Some(true) {
        let message = "the content has a field that this server does not know";
        return Err(Failure::new(Reason::InvalidContent, message));
    }
    Ok(())
}

fn malformed(error: DecodeError) -> Failure {
    let message = format!("request is not a valid protobuf message: {error}");
    Failure::new(Reason::InvalidRequest, message)
}

/// The error for a call that this port does not have.
pub fn unknown_call() -> Failure {
    let message = "this port of the node has no such call; check the port and the node's release";
    Failure::new(Reason::NotSupported, message)
}

/// A call whose handler runs.
pub type Running = BoxFuture<'static, Result<Answer, Status>>;

/// Decodes a request, passes it to a method of `S`, and encodes the response.
pub type Handler<S> = fn(Arc<S>, Bytes) -> Running;

/// Finds the handler for the name of a method. [`handlers!`](crate::handlers) creates it.
pub struct Handlers<S>(pub fn(&str) -> Option<Handler<S>>);

impl<S> Handlers<S> {
    /// Runs a method, or fails with [`unknown_call`].
    pub fn start(self, method: &str, service: impl Into<Arc<S>>, request: Bytes) -> Running {
        match self.0(method) {
            Some(handler) => handler(service.into(), request),
            None => Box::pin(ready(Err(unknown_call().into()))),
        }
    }
}

/// Creates the [`Handlers`] of `Self` from the list of a service: `admin_methods!(handlers)`.
///
/// `Self` needs an async method with the name of each call. It takes `&self` and the request.
#[macro_export]
macro_rules! handlers {
    (
        unary { $($method:literal $name:ident($request:ty) -> $response:ty;)* }
        server_streaming { $($stream:literal $open:ident($opening:ty) -> $item:ty;)* }
    ) => {
        $crate::rpc::Handlers::<Self>(|method| {
            use $crate::rpc::{Answer, Handler, decode};
            let handler: Handler<Self> = match method {
                $($method => |service, request| Box::pin(async move {
                    let response: $response = service.$name(decode::<$request>(request)?).await?;
                    Ok(Answer::message(&response))
                }),)*
                $($stream => |service, request| Box::pin(async move {
                    let responses = service.$open(decode::<$opening>(request)?).await?;
                    Ok(Answer::stream::<$item>(responses))
                }),)*
                _ => return None,
            };
            Some(handler)
        })
    };
}
