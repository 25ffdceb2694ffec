//! Errors of unary calls in the Connect protocol: an HTTP status, and JSON with `code`, `message`
//! and `details`. <https://connectrpc.com/docs/protocol>

use axum::Extension;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::{HeaderValue, StatusCode, header};
use prost::Message as _;
use serde_json::{Value, json};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// The name and HTTP status of a code.
fn name_and_status(code: Code) -> (&'static str, u16) {
    match code {
        Code::Ok => ("ok", 200),
        Code::Cancelled => ("canceled", 499),
        Code::Unknown => ("unknown", 500),
        Code::InvalidArgument => ("invalid_argument", 400),
        Code::DeadlineExceeded => ("deadline_exceeded", 504),
        Code::NotFound => ("not_found", 404),
        Code::AlreadyExists => ("already_exists", 409),
        Code::PermissionDenied => ("permission_denied", 403),
        Code::ResourceExhausted => ("resource_exhausted", 429),
        Code::FailedPrecondition => ("failed_precondition", 400),
        Code::Aborted => ("aborted", 409),
        Code::OutOfRange => ("out_of_range", 400),
        Code::Unimplemented => ("unimplemented", 501),
        Code::Internal => ("internal", 500),
        Code::Unavailable => ("unavailable", 503),
        Code::DataLoss => ("data_loss", 500),
        Code::Unauthenticated => ("unauthenticated", 401),
    }
}

/// The response to a failed call.
pub fn response(status: &Status) -> Response {
    let (code, http) = name_and_status(status.code());
    let body = json!({
        "code": code,
        "message": status.message(),
        "details": details(status),
    });
    let http = StatusCode::from_u16(http).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let kind = [(header::CONTENT_TYPE, "application/json")];
    // The guard, the layer in front of the port, finds the status in this extension and logs it.
    (http, kind, Extension(status.clone()), body.to_string()).into_response()
}

/// The response to a page whose origin is not allowed.
pub(super) fn origin_error(origin: &HeaderValue) -> Response {
    let why = format!("the origin {origin:?} is not allowed; add it to web.origins\n");
    (StatusCode::FORBIDDEN, why).into_response()
}

/// Converts the error details: each as encoded bytes, and known ones also in readable form.
fn details(status: &Status) -> Vec<Value> {
    let all = tonic_types::pb::Status::decode(status.details());
    let all = all.map(|all| all.details).unwrap_or_default();
    let all = all.into_iter().map(|detail| {
        let kind = detail.type_url.rsplit('/').next().unwrap_or_default();
        let mut one = json!({"type": kind, "value": STANDARD_NO_PAD.encode(&detail.value)});
        if kind == "google.rpc.ErrorInfo"
            && let Some(info) = status.get_details_error_info()
        {
            one["debug"] = json!({"reason": info.reason, "metadata": info.metadata});
        }
        if kind == "google.rpc.RetryInfo"
            && let Some(info) = status.get_details_retry_info()
        {
            let delay_s = info.retry_delay.unwrap_or_default().as_secs_f64();
            one["debug"] = json!({"retry_delay": format!("{delay_s}s")});
        }
        one
    });
    all.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_api::error::{Failure, Reason};

    #[tokio::test]
    async fn error_response_contains_code_message_and_details() {
        let failure = Failure::new(Reason::NotSender, "bob is not the sender");
        let response = response(&failure.with("user_id", "bob").into_status());
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
        let body = axum::body::to_bytes(response.into_body(), 10_000).await;
        let body: Value = serde_json::from_slice(&body.expect("a body")).expect("JSON");
        assert_eq!(body["code"], "permission_denied");
        assert_eq!(body["message"], "bob is not the sender");
        let detail = &body["details"][0];
        assert_eq!(detail["type"], "google.rpc.ErrorInfo");
        assert_eq!(detail["debug"]["reason"], "NOT_SENDER");
        assert_eq!(detail["debug"]["metadata"]["user_id"], "bob");
    }
}
