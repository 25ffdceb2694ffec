//! Unary calls as HTTP requests, in the Connect protocol: `POST /carillon.v1.Chat/SendMessage` with
//! the request as JSON or protobuf. <https://connectrpc.com/docs/protocol#unary-request>
//!
//! This file converts the request to protobuf, runs it through the same dispatcher as gRPC, and
//! converts the response back. The *guard* is the layer in front of the port, which authenticates
//! and limits each request. A *meter* charges estimated processor time to the user's rate limit.
//! The *budget* limits the bytes that a caller's requests and responses hold in memory.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use carillon_api::error::{Failure, Reason};
use carillon_api::rpc::{Answer, unknown_call};
use carillon_proto::methods::{CHAT, Method};
use http::request::Parts;
use http::{HeaderMap, StatusCode, header};
use http_body_util::BodyExt as _;
use tonic::Status;

use crate::admission::budget::Charge;
use crate::admission::guard::{self, Admitted, JSON_BYTES_MAX};
use crate::admission::work::{self, JSON_KIB_PRICE, JSON_VALUE_PRICE};
use crate::intake::gzip::Inflater;
use crate::intake::request_size::count_json_values;
use crate::service::{self, Dispatcher, RequestMessage};
use crate::web::contract::{Encoding, UnknownNames, from_json, to_json, unary_method};
use crate::web::{Web, errors};

/// The header with the caller's timeout, in milliseconds.
pub(super) const TIMEOUT: &str = "connect-timeout-ms";

/// The encoding of a request's body.
pub(super) fn encoding_of(headers: &HeaderMap) -> Option<Encoding> {
    let kind = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    match kind.split(';').next()?.trim() {
        "application/json" => Some(Encoding::Json),
        "application/proto" => Some(Encoding::Proto),
        _ => None,
    }
}

/// Answers a unary call.
pub(super) async fn answer(State(web): State<Web>, request: Request) -> Response {
    // CORS does not protect against DNS rebinding: a page whose host name now resolves to this node
    // counts as same-origin.
    if let Some(origin) = web.origins.disallowed_origin(request.headers()) {
        return errors::origin_error(origin);
    }
    // Many clients send no content type without a body.
    let length = request.headers().get(header::CONTENT_LENGTH);
    let is_empty =
        http_body::Body::is_end_stream(request.body()) || length.is_some_and(|bytes| bytes == "0");
    let encoding = encoding_of(request.headers());
    let Some(encoding) = encoding.or(is_empty.then_some(Encoding::Json)) else {
        // Browsers send a preflight request before these content types. Any other type could come
        // from a form of another site.
        let what = "set the header content-type to application/json or application/proto\n";
        return (StatusCode::UNSUPPORTED_MEDIA_TYPE, what).into_response();
    };
    match run_call(&web, encoding, request).await {
        Ok(body) => {
            let kind = match encoding {
                Encoding::Json => "application/json",
                Encoding::Proto => "application/proto",
            };
            ([(header::CONTENT_TYPE, kind)], body).into_response()
        }
        Err(status) => errors::response(&status),
    }
}

/// Reads the request, runs the call, and returns its response in the encoding of the request.
async fn run_call(web: &Web, encoding: Encoding, request: Request) -> Result<Bytes, Status> {
    let caller = guard::caller(&web.admission.security, &request);
    let inflater = Inflater::of(&web.admission, &request, "content-encoding");
    let (parts, body) = request.into_parts();

    let path = parts.uri.path();
    let method = unary_method(path).ok_or_else(|| {
        let message = format!(
            "{path} is not a unary call of this API; docs/reference/api.md lists the calls"
        );
        Failure::new(Reason::NotSupported, message)
    })?;
    let compression = parts.headers.get(header::CONTENT_ENCODING);
    // There is an inflater exactly if the header names gzip.
    if inflater.is_none() && compression.is_some_and(|compression| compression != "identity") {
        let message = "this compression is not supported; use gzip or identity";
        return Err(Failure::new(Reason::NotSupported, message).into());
    }

    // The body is read only for authenticated callers. The guard limits its size and time.
    let caller = caller?;
    let body = read_body(body).await.map_err(unreadable)?;
    let admission = &web.admission;
    // Two meters, because the first one moves into the future that converts the request.
    let meter = admission.meter(&caller, &parts.headers);
    let response_meter = admission.meter(&caller, &parts.headers);
    let admitted = parts.extensions.get::<Admitted>().cloned();

    // The dispatcher runs this after it has admitted the call. So a rejected call parses no JSON.
    let message = async move {
        let body = match inflater {
            Some(inflater) => Box::pin(inflater.inflate(body, JSON_BYTES_MAX)).await?,
            None => body,
        };
        // An empty body is also the protobuf encoding of an empty request.
        if encoding == Encoding::Proto || body.is_empty() {
            return Ok(body);
        }
        // Users call only `Chat`. They pay for the conversion before it runs, by values and by KiB.
        if method.is_of(CHAT) {
            let price = work::price(JSON_VALUE_PRICE, count_json_values(&body)?);
            let price = price + work::price(JSON_KIB_PRICE, body.len() >> 10);
            meter.map(|meter| meter.prepay(price)).transpose()?;
        }
        Ok(from_json(&method.descriptor().input(), &body, UnknownNames::Reject)?.into())
    };

    let mut response = dispatch(&web.dispatcher, method, parts, Box::pin(message)).await?;
    if encoding == Encoding::Json {
        if let Some(meter) = response_meter {
            meter.add(work::price(JSON_KIB_PRICE, response.len() >> 10));
        }
        response = to_json(&method.descriptor().output(), &response)?.into();
    }

    // The guard charges the response to the user's budget of bytes, but only after the headers.
    // HTTP/1.1 cannot report an error then, so test the budget now. A write has taken effect, and
    // must not be reported as failed.
    if let Some(admitted) = admitted
        && method.is_read()
    {
        Charge::new(admitted.permit.clone()).try_resize(response.len())?;
    }
    Ok(response)
}

/// Reads a whole body. It copies each part at once: a part of one byte holds a whole read buffer of
/// the connection, which the caller's budget does not count.
pub(super) async fn read_body(mut body: axum::body::Body) -> Result<Bytes, axum::Error> {
    let mut all = BytesMut::new();
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame?.data_ref() {
            all.extend_from_slice(data);
        }
    }
    Ok(all.freeze())
}

/// The error for a body that did not arrive.
/// A status with details is the guard's own, such as for a size limit, and is kept.
pub(super) fn unreadable(error: axum::Error) -> Status {
    let status = Status::from_error(error.into_inner());
    match status.details() {
        [] => Failure::new(Reason::InvalidRequest, "the request is incomplete").into(),
        _ => status,
    }
}

/// Runs a unary call with the headers of an HTTP request.
pub(super) async fn dispatch(
    dispatcher: &Dispatcher,
    method: &'static Method,
    parts: Parts,
    message: RequestMessage,
) -> Result<Bytes, Status> {
    // Without a valid header of Connect, `grpc-timeout` applies.
    let timeout = parts
        .headers
        .get(TIMEOUT)
        .and_then(|ms| ms.to_str().ok()?.parse().ok())
        .map(Duration::from_millis)
        .or_else(|| service::timeout(&parts.headers));
    let head = http::Request::from_parts(parts, ());
    match dispatcher
        .dispatch(Some(method), head, timeout, message)
        .await?
    {
        Answer::Message(response) => Ok(response),
        Answer::Stream(_) => Err(unknown_call().into()),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _, stream};

    use super::*;

    #[test]
    fn unfinished_body_holds_no_read_buffer() {
        let buffer = Bytes::from(vec![0; 8 << 10]);
        let parts = stream::iter([Ok::<_, Status>(buffer.slice(..1))]).chain(stream::pending());
        let mut reading = Box::pin(read_body(axum::body::Body::from_stream(parts)));
        assert!(reading.as_mut().now_or_never().is_none());
        assert!(buffer.is_unique());
    }
}
