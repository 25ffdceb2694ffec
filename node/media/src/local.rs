//! A file store in a directory, for development. Nodes serve its files over HTTP under `/media/…`,
//! with URLs that they sign as S3 does.
//!
//! All nodes of a cluster share the directory, which also contains the signing key. The signature
//! covers the method, the path, the query, the expiry time, and the content's type and length, so a
//! URL gives access to one file only. Nodes sign only the paths of uploads, so no URL reaches the
//! key.

use std::fmt::Display;
use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use aws_lc_rs::hmac;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path as Parts, State};
use axum::middleware::map_response;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use carillon_clock as clock;
use carillon_objects as objects;
use futures_util::StreamExt as _;
use http::header::{self, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer, Url};
use object_store::{Error, ObjectStore, ObjectStoreExt as _, WriteMultipart};
use tokio::runtime::Handle;

use crate::headers::OVERRIDE_PREFIX;
use crate::s3::escaped;

const KEY_FILE: &str = "key";
const KEY_BYTES: usize = 32;
/// Maximum number of upload chunks that wait to be written.
const PIECES_WAITING_MAX: usize = 4;

/// A file store in a directory, for development.
#[derive(Debug)]
pub struct LocalFiles {
    files: Arc<LocalFileSystem>,
    key: hmac::Key,
    /// The address at which this node serves the files.
    http: SocketAddr,
}

/// The status and text of a rejected request.
type Rejection = (StatusCode, String);

impl LocalFiles {
    /// Opens the store. Creates the directory if it is missing.
    pub fn open(directory: &std::path::Path, http: SocketAddr) -> anyhow::Result<Arc<Self>> {
        let opened = || format!("the directory {}", directory.display());
        Ok(Arc::new(Self {
            files: Arc::new(objects::open_directory(directory).with_context(opened)?),
            key: key(directory).with_context(opened)?,
            http,
        }))
    }

    /// The files themselves, without signed URLs.
    pub fn files(&self) -> Arc<dyn ObjectStore> {
        self.files.clone()
    }

    /// Checks the signature and expiry of a request. Returns the path of the file.
    fn check(
        &self,
        method: &Method,
        (expires_at_ms, signature, path): (i64, String, String),
        query: &[(String, String)],
        headers: &HeaderMap,
    ) -> Result<Path, Rejection> {
        let target = with_query(&path, query);
        let text = signed_text(method, &target, expires_at_ms, headers);
        // A signature that is not Base64 becomes empty, and fails the verification.
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap_or_default();
        let why = if hmac::verify(&self.key, text.as_bytes(), &signature).is_err() {
            "the URL is not signed for this request; a file must have the type and the size of its CreateUpload"
        } else if expires_at_ms < clock::now().0 {
            "the URL has expired"
        } else {
            return Path::parse(path).map_err(|error| (StatusCode::BAD_REQUEST, to_text(error)));
        };
        Err((StatusCode::FORBIDDEN, to_text(why)))
    }
}

#[tonic::async_trait]
impl Signer for LocalFiles {
    async fn signed_url(
        &self,
        method: Method,
        path: &Path,
        expires_in: Duration,
    ) -> object_store::Result<Url> {
        let nothing = SignedUrlOptions::default();
        self.signed_url_opts(method, path, expires_in, &nothing)
            .await
    }

    async fn signed_url_opts(
        &self,
        method: Method,
        path: &Path,
        expires_in: Duration,
        options: &SignedUrlOptions,
    ) -> object_store::Result<Url> {
        let expires_at_ms = clock::after(expires_in).0;
        let target = with_query(path.as_ref(), &options.extra_query);
        let text = signed_text(&method, &target, expires_at_ms, &options.signed_headers);
        let signature = URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, text.as_bytes()));
        let http = self.http;
        let url = format!("http://{http}/media/{expires_at_ms}/{signature}/{target}");
        Url::parse(&url).map_err(|error| Error::Generic {
            store: "local",
            source: error.into(),
        })
    }
}

/// A path with its encoded query, if it has one.
fn with_query(path: &str, query: &[(String, String)]) -> String {
    let mut target = path.to_owned();
    for (index, (name, value)) in query.iter().enumerate() {
        target.push(if index == 0 { '?' } else { '&' });
        target.push_str(&[escaped(name), escaped(value)].join("="));
    }
    target
}

fn signed_text(method: &Method, path: &str, expires_at_ms: i64, headers: &HeaderMap) -> String {
    let [kind, length] = [CONTENT_TYPE, CONTENT_LENGTH].map(|name| header_text(headers, name));
    format!("{method}\n{path}\n{expires_at_ms}\n{kind}\n{length}")
}

/// The value of a header; empty if it is missing.
fn header_text(headers: &HeaderMap, name: HeaderName) -> &str {
    let value = headers.get(name);
    value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// Reads the signing key of a directory, or creates it. If several nodes create it at the same
/// time, one key wins.
fn key(directory: &std::path::Path) -> std::io::Result<hmac::Key> {
    let path = directory.join(KEY_FILE);
    if !path.exists() {
        let mine = directory.join(format!("{KEY_FILE}-{:016x}", rand::random::<u64>()));
        fs::write(&mine, rand::random::<[u8; KEY_BYTES]>())?;
        fs::File::open(&mine)?.sync_all()?;
        // Unlike a rename, a link does not replace an existing key.
        let linked = fs::hard_link(&mine, &path);
        fs::remove_file(&mine)?;
        match linked {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    // Also for an existing key: the node that has just created it may not have synced its name yet.
    carillon_log::directory::sync(directory)?;
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &fs::read(path)?))
}

/// Serves files to clients with a signed URL.
pub fn routes(files: Arc<LocalFiles>) -> Router {
    let route = "/media/{expires_at_ms}/{signature}/{*path}";
    Router::new()
        .route(route, get(read).put(write).options(async || ()))
        .layer(map_response(allow_pages))
        .with_state(files)
}

/// Lets web pages of any origin use the files: the signature of a URL is the permission.
async fn allow_pages(response: Response) -> Response {
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, PUT"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "content-type"),
    ];
    (headers, response).into_response()
}

/// Serves a file. As in S3, each query parameter `response-NAME` sets the header `NAME`. The
/// signature covers the query, so a client cannot choose the headers.
async fn read(
    State(local): State<Arc<LocalFiles>>,
    Parts(signed): Parts<(i64, String, String)>,
    uri: Uri,
) -> Result<Response, Rejection> {
    // The host is a dummy: only the query is decoded.
    let url = Url::parse(&format!("http://node/?{}", uri.query().unwrap_or_default()));
    let url = url.map_err(|error| (StatusCode::BAD_REQUEST, to_text(error)))?;
    let query: Vec<(String, String)> = url.query_pairs().into_owned().collect();
    // A download is signed without a type and a length, so the request's headers do not count.
    let path = local.check(&Method::GET, signed, &query, &HeaderMap::new())?;
    let file = local.files.get(&path).await.map_err(failed)?;
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_LENGTH, file.meta.size.into());
    let no_sniffing = HeaderValue::from_static("nosniff");
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, no_sniffing);
    for (name, value) in &query {
        // Any other parameter gets the empty name, which is no header, and is skipped.
        let name = name.strip_prefix(OVERRIDE_PREFIX).unwrap_or_default();
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
            headers.insert(name, value);
        }
    }
    Ok((headers, Body::from_stream(file.into_stream())).into_response())
}

/// Stores an uploaded file. The file appears once it is complete; an interrupted upload leaves
/// nothing.
async fn write(
    State(local): State<Arc<LocalFiles>>,
    Parts(signed): Parts<(i64, String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Result<(), Rejection> {
    // An upload is signed without a query. The signature covers the length that is read below.
    let path = local.check(&Method::PUT, signed, &[], &headers)?;
    let signed_bytes: u64 = header_text(&headers, CONTENT_LENGTH).parse().unwrap_or(0);
    // The library creates and syncs the file's directories on the calling thread.
    let create = move || Handle::current().block_on(local.files.put_multipart(&path));
    let created = tokio::task::spawn_blocking(create).await;
    let created = created.unwrap_or_else(|source| Err(Error::JoinError { source }));
    let mut file = WriteMultipart::new(created.map_err(failed)?);
    let mut pieces = body.into_data_stream();
    let mut size_bytes = 0;
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| (StatusCode::BAD_REQUEST, to_text(error)))?;
        size_bytes += piece.len() as u64;
        // A chunked body can be longer than its header says.
        if size_bytes > signed_bytes {
            let why = format!("the file is larger than its content-length ({signed_bytes} bytes)");
            return Err((StatusCode::PAYLOAD_TOO_LARGE, to_text(why)));
        }
        let room = file.wait_for_capacity(PIECES_WAITING_MAX);
        room.await.map_err(failed)?;
        file.put(piece);
    }
    file.finish().await.map_err(failed)?;
    Ok(())
}

fn failed(error: Error) -> Rejection {
    match error {
        Error::NotFound { .. } => (StatusCode::NOT_FOUND, to_text("the file does not exist")),
        error => (StatusCode::INTERNAL_SERVER_ERROR, to_text(error)),
    }
}

fn to_text(what: impl Display) -> String {
    format!("{what}\n")
}
