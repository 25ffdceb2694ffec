//! Unary calls as HTTP requests, in the Connect protocol: `POST /carillon.v1.Chat/SendMessage` with
//! the request as JSON or protobuf. <https://connectrpc.com/docs/protocol#unary-request>

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use carillon_proto::methods::Method;
use carillon_proto::v1::chat_server;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::admission::budget::Charge;
use crate::admission::guard::{self, Admitted};
use crate::admission::work::{self, JSON_KIB_PRICE, JSON_VALUE_PRICE};
use crate::intake::request_size::count_json_values;
use crate::web::contract::{Encoding, UnknownNames, from_json, to_json};
use crate::web::{Web, errors, frames};
use carillon_base::error::{Failure, Reason};
use carillon_base::listen::ConnectionInfo;

/// The header with the caller's timeout, in milliseconds.
pub(super) const TIMEOUT: &str = "connect-timeout-ms";
/// gRPC allows 8 digits.
const TIMEOUT_MS_MAX: u64 = 99_999_999;
/// Headers that are not forwarded: those of HTTP/1.1, and those that describe the original body.
const NOT_PASSED_ON: [header::HeaderName; 8] = [
    header::HOST,
    header::CONNECTION,
    header::UPGRADE,
    header::TRANSFER_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::ACCEPT_ENCODING,
    header::CONTENT_ENCODING,
];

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
pub(super) async fn answer(
    State(web): State<Web>,
    Extension(connection): Extension<ConnectionInfo>,
    request: Request,
) -> Response {
    // CORS does not protect against DNS rebinding: a page whose host name now resolves to this node
    // counts as same-origin.
    if let Some(origin) = web.origins.disallowed_origin(request.headers()) {
        return errors::origin_error(origin);
    }
    let Some(encoding) = encoding_of(request.headers()) else {
        // Browsers send a preflight request before these content types.
        let what = "set the header content-type to application/json or application/proto\n";
        return (StatusCode::UNSUPPORTED_MEDIA_TYPE, what).into_response();
    };
    match answered(&web, encoding, connection, request).await {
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

async fn answered(
    web: &Web,
    encoding: Encoding,
    connection: ConnectionInfo,
    request: Request,
) -> Result<Bytes, Status> {
    let caller = guard::caller(&web.admission.security, &request);
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    let call = web.contract.call(path).ok_or_else(|| {
        let message = format!(
            "{path} is not a unary call of this API; docs/reference/api.md lists the calls"
        );
        Failure::new(Reason::NotSupported, message)
    })?;
    let compression = parts.headers.get(header::CONTENT_ENCODING);
    if compression.is_some_and(|compression| compression != "identity") {
        return Err(Failure::new(Reason::NotSupported, "send the request uncompressed").into());
    }
    // The body is read only for authenticated callers. The guard limits its size and time.
    let caller = caller?;
    let body = read_body(body).await.map_err(unreadable)?;
    let (admission, kind) = (&web.admission, call.request_type.clone());
    let meter = admission.meter(&caller, &parts.headers);
    let is_chat = path.split('/').nth(1) == Some(chat_server::SERVICE_NAME);
    // A service reads a body after it has admitted the call. So a rejected call parses no JSON.
    let message = stream::once(async move {
        let message = match encoding {
            Encoding::Json if is_chat => {
                let price = work::price(JSON_VALUE_PRICE, count_json_values(&body)?);
                let price = price + work::price(JSON_KIB_PRICE, body.len() >> 10);
                meter.map(|meter| meter.prepay(price)).transpose()?;
                from_json(&kind, &body, UnknownNames::Reject)?.into()
            }
            Encoding::Json => from_json(&kind, &body, UnknownNames::Reject)?.into(),
            Encoding::Proto => body,
        };
        Ok::<_, Status>(Frame::data(frames::frame(&message)))
    });
    let body = Body::new(StreamBody::new(message));
    let mut request = grpc(parts.uri.clone(), &parts.headers, connection, body);
    let admitted = parts.extensions.get::<Admitted>();
    if let Some(admitted) = admitted {
        request.extensions_mut().insert(admitted.clone());
    }
    let message = message_of(web.call(request).await).await?;
    let response: Bytes = match encoding {
        Encoding::Json => {
            if let Some(meter) = admission.meter(&caller, &parts.headers) {
                meter.add(work::price(JSON_KIB_PRICE, message.len() >> 10));
            }
            to_json(&call.answers, &message)?.into()
        }
        Encoding::Proto => message,
    };
    // HTTP/1.1 cannot report an error after the headers, when the guard charges the response.
    if let Some(admitted) = admitted
        && Method::at(path).is_some_and(Method::is_read)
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
pub(super) fn unreadable(error: axum::Error) -> Status {
    let status = Status::from_error(error.into_inner());
    match status.details() {
        [] => Failure::new(Reason::InvalidRequest, "the request is incomplete").into(),
        _ => status,
    }
}

/// Builds a gRPC call with the headers of an HTTP request.
pub(super) fn grpc(
    uri: Uri,
    headers: &HeaderMap,
    connection: ConnectionInfo,
    body: Body,
) -> http::Request<Body> {
    let mut call = http::Request::new(body);
    *call.method_mut() = http::Method::POST;
    *call.uri_mut() = uri;
    *call.version_mut() = http::Version::HTTP_2;
    let mut passed_on = headers.clone();
    for name in NOT_PASSED_ON {
        passed_on.remove(name);
    }
    let timeout = passed_on.remove(TIMEOUT);
    let timeout_ms = timeout.and_then(|ms| ms.to_str().ok()?.parse::<u64>().ok());
    if let Some(ms) = timeout_ms {
        let timeout = HeaderValue::from_str(&format!("{}m", ms.min(TIMEOUT_MS_MAX)));
        passed_on.extend(
            timeout.map(|timeout| (header::HeaderName::from_static("grpc-timeout"), timeout)),
        );
    }
    let grpc = HeaderValue::from_static("application/grpc");
    passed_on.insert(header::CONTENT_TYPE, grpc);
    *call.headers_mut() = passed_on;
    call.extensions_mut().insert(connection);
    call
}

/// Reads the single message of a unary response.
pub(super) async fn message_of(answer: http::Response<Body>) -> Result<Bytes, Status> {
    let failed = |headers: &HeaderMap| {
        let status = Status::from_header_map(headers);
        status.filter(|status| status.code() != Code::Ok)
    };
    if let Some(status) = failed(answer.headers()) {
        return Err(status);
    }
    let body = answer.into_body().collect().await?;
    if let Some(status) = body.trailers().and_then(failed) {
        return Err(status);
    }
    let mut received = BytesMut::from(&body.to_bytes()[..]);
    let message = frames::next(&mut received);
    message.ok_or_else(|| Failure::internal("the response has no message").into())
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _};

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
