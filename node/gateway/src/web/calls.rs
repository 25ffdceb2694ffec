//! Unary calls as HTTP requests, in the Connect protocol: `POST /carillon.v1.Chat/SendMessage` with
//! the request as JSON or protobuf. <https://connectrpc.com/docs/protocol#unary-request>

use axum::Extension;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::web::contract::{Encoding, UnknownNames, from_json, to_json};
use crate::web::{Web, errors, frames};
use carillon_base::error::{Failure, Reason};
use carillon_base::limits::REQUEST_BYTES_MAX;
use carillon_base::listen::ConnectionInfo;

/// The header with the caller's timeout, in milliseconds.
pub(super) const TIMEOUT: &str = "connect-timeout-ms";
/// gRPC allows 8 digits.
const TIMEOUT_MS_MAX: u64 = 99_999_999;
/// JSON is longer than protobuf: bytes are base64, and each value has a name.
const JSON_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;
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
fn encoding_of(headers: &HeaderMap) -> Option<Encoding> {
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
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    let call = web.contract.call(path).ok_or_else(|| {
        let message = format!(
            "{path} is not a unary call of this API; docs/reference-api.md lists the calls"
        );
        Failure::new(Reason::NotSupported, message)
    })?;
    let compression = parts.headers.get(header::CONTENT_ENCODING);
    if compression.is_some_and(|compression| compression != "identity") {
        return Err(Failure::new(Reason::NotSupported, "send the request uncompressed").into());
    }
    // The body is read only for authenticated callers.
    web.security.caller(&parts.headers, Some(&connection))?;
    let bytes_max = match encoding {
        Encoding::Json => JSON_BYTES_MAX,
        Encoding::Proto => REQUEST_BYTES_MAX,
    };
    let body = to_bytes(body, bytes_max).await.map_err(|_| {
        let message = format!("the request is incomplete or larger than {bytes_max} bytes");
        Failure::new(Reason::InvalidRequest, message)
    })?;
    let message = match encoding {
        Encoding::Json => from_json(&call.request_type, &body, UnknownNames::Reject)?.into(),
        Encoding::Proto => body,
    };
    let body = Body::new(Full::new(frames::frame(&message)));
    let answer = web.call(grpc(parts.uri.clone(), &parts.headers, connection, body));
    let message = message_of(answer.await).await?;
    match encoding {
        Encoding::Json => Ok(to_json(&call.answers, &message)?.into()),
        Encoding::Proto => Ok(message),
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
    *call.method_mut() = Method::POST;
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
async fn message_of(answer: http::Response<Body>) -> Result<Bytes, Status> {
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
