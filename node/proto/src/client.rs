//! The client side of a call, over bytes. Unlike tonic's generated clients, it compiles one
//! transport for all methods.
//!
//! build.rs implements these traits for each request type. The marker traits let a client accept
//! only the requests of its own service. A caller encodes with [`Rpc::encoded`], sends the bytes
//! with [`unary`], and reads the response with [`decode`].

use bytes::Bytes;
use prost::Message;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status, Streaming};

use crate::codec::BytesCodec;

/// Maximum size of a response in bytes. A page has at most 1 MiB of messages, so this leaves enough
/// space for the other fields.
pub const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The request of a method.
pub trait Rpc: Message + Clone + 'static {
    /// The HTTP path of the method, such as `/carillon.v1.Chat/SendMessage`.
    const PATH: &'static str;
    /// The response of the method, or an item of its stream.
    type Response: Message + Default + 'static;

    /// Returns the request in the encoding of protobuf.
    fn encoded(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

/// The request of a unary method of `carillon.v1.Chat`.
pub trait ChatRequest: Rpc {}
/// The request of a method of `carillon.v1.Backend` or `carillon.v1.Moderation`.
pub trait BackendRequest: Rpc {
    /// The path of that method. It differs from [`Rpc::PATH`] if `Chat` takes the same request.
    const BACKEND_PATH: &'static str = Self::PATH;
}
/// The request of a unary method of the admin API.
pub trait AdminRequest: Rpc {}
/// The request of a method of the admin API that reports its progress in a stream.
pub trait StreamingAdminRequest: Rpc {}

include!(concat!(env!("OUT_DIR"), "/client.rs"));

/// Makes one attempt of a unary call.
///
/// # Errors
/// The status of the server or of the transport.
pub async fn unary<T: GrpcService<Body, ResponseBody = Body>>(
    transport: T,
    path: &'static str,
    request: Request<Bytes>,
) -> Result<Bytes, Status> {
    let mut grpc = ready(transport).await?;
    let response = grpc.unary(request, PathAndQuery::from_static(path), BytesCodec);
    Ok(response.await?.into_inner())
}

/// Makes one attempt to start a call whose response is a stream.
///
/// # Errors
/// The status of the server or of the transport.
pub async fn server_streaming<T: GrpcService<Body, ResponseBody = Body>>(
    transport: T,
    path: &'static str,
    request: Request<Bytes>,
) -> Result<Streaming<Bytes>, Status> {
    let mut grpc = ready(transport).await?;
    let response = grpc.server_streaming(request, PathAndQuery::from_static(path), BytesCodec);
    Ok(response.await?.into_inner())
}

async fn ready<T: GrpcService<Body>>(transport: T) -> Result<Grpc<T>, Status> {
    let mut grpc = Grpc::new(transport).max_decoding_message_size(RESPONSE_BYTES_MAX);
    grpc.ready()
        .await
        .map_err(|error| Status::unknown(format!("the channel is not ready: {}", error.into())))?;
    Ok(grpc)
}

/// Decodes a response of the method `R`.
///
/// # Errors
/// `INTERNAL` if it is not a valid message.
pub fn decode<R: Rpc>(response: Bytes) -> Result<R::Response, Status> {
    R::Response::decode(response)
        .map_err(|error| Status::internal(format!("the response is invalid: {error}")))
}
