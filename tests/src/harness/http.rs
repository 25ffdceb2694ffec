//! A minimal HTTP client for a node's `/readyz`, `/healthz` and `/metrics`, and for uploads.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Maximum number of bytes that are read of an answer.
const BODY_BYTES_MAX: u64 = 8 << 20;

/// Requests a path, and returns the status code and the body.
pub async fn get(address: &str, path: &str, limit: Duration) -> Result<(u16, String)> {
    ask(address, &format!("GET {path}"), "", "", limit).await
}

/// Uploads a file to a path, and returns the status code and the body.
pub async fn put(
    address: &str,
    path: &str,
    (content_type, file): (&str, &str),
    limit: Duration,
) -> Result<(u16, String)> {
    let length = file.len();
    let headers = format!("Content-Type: {content_type}\r\nContent-Length: {length}\r\n");
    ask(address, &format!("PUT {path}"), &headers, file, limit).await
}

/// Posts JSON as a user of development mode, and returns the status code and the body.
pub async fn post_json(
    address: &str,
    path: &str,
    (user, request): (&str, &serde_json::Value),
    limit: Duration,
) -> Result<(u16, String)> {
    let headers = [("Carillon-User", user)];
    post_json_with(address, path, &headers, &request.to_string(), limit).await
}

/// Posts JSON with these headers, and returns the status code and the body.
pub async fn post_json_with(
    address: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
    limit: Duration,
) -> Result<(u16, String)> {
    let length = body.len();
    let mut lines = format!("Content-Type: application/json\r\nContent-Length: {length}\r\n");
    for (name, value) in headers {
        lines.extend([name, ": ", value, "\r\n"]);
    }
    ask(address, &format!("POST {path}"), &lines, body, limit).await
}

async fn ask(
    address: &str,
    what: &str,
    headers: &str,
    body: &str,
    limit: Duration,
) -> Result<(u16, String)> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!(
            "{what} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.take(BODY_BYTES_MAX).read_to_end(&mut answer).await?;
        let answer = String::from_utf8_lossy(&answer).into_owned();
        let (head, body) = answer
            .split_once("\r\n\r\n")
            .context("the HTTP answer has incomplete headers")?;
        let code = head
            .split_whitespace()
            .nth(1)
            .context("the HTTP answer has no status")?
            .parse()?;
        anyhow::Ok((code, body.to_owned()))
    };
    tokio::time::timeout(limit, exchange)
        .await
        .with_context(|| format!("no answer from {address} to {what} within {limit:?}"))?
}
