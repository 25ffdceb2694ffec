//! Files in messages. The client uploads and downloads them directly from the object store, over
//! HTTP and with URLs that a node signs.
//!
//! So the bytes never pass through a node. A message has only a stable address, `media:…`, which a
//! node exchanges for a signed URL at each download.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use carillon_proto::errors::Reason;
use carillon_proto::v1;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use http::header::CONTENT_LENGTH;
use http::{Method, Request, StatusCode};
use http_body::{Body as _, Frame, SizeHint};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use rustls::crypto::aws_lc_rs::default_provider;
use tokio::io::{AsyncRead, ReadBuf};
use tonic::Code;
use tonic::body::Body;

use crate::Api;
use crate::error::{ApiError, ClientError};

/// Number of bytes that are read and sent at a time.
const PIECE_BYTES: usize = 64 << 10;

/// Files in messages.
impl Api {
    /// Uploads a file with a size of `size_bytes`. Put the returned value into the content of a
    /// message. Recipients see `name`. A file that no message refers to within a day is deleted.
    pub async fn upload(
        &self,
        name: &str,
        mime_type: &str,
        size_bytes: u64,
        data: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<v1::Media, ClientError> {
        let request = v1::CreateUploadRequest {
            mime_type: mime_type.to_owned(),
            size_bytes,
        };
        let upload = self.call(request).await?;
        // The data can be read only once, so both kinds of errors end this upload.
        send_file(&upload, size_bytes, data).await??;
        Ok(v1::Media {
            url: upload.url,
            name: name.to_owned(),
            mime_type: mime_type.to_owned(),
            size_bytes,
            ..Default::default()
        })
    }

    /// Downloads a file of a message, `media:…`, in chunks. If the file is deleted, the error has
    /// the reason `MEDIA_NOT_FOUND`.
    pub async fn download(
        &self,
        url: &str,
    ) -> Result<BoxStream<'static, Result<Bytes, ClientError>>, ClientError> {
        let request = v1::GetMediaUrlsRequest {
            urls: vec![url.to_owned()],
        };
        let urls = self.call(request).await?.urls;
        let url = crate::api::present(urls.into_iter().next(), "get_media_urls")?;
        let request = Request::get(url).body(Body::empty()).map_err(unusable)?;
        let (host, status, mut body) = request_store("download", request).await?;
        // The same error as from a node, so that an application has one case for a deleted file.
        if status == StatusCode::NOT_FOUND {
            return Err(ClientError::from_api_error(ApiError {
                code: Code::FailedPrecondition,
                reason: Reason::MediaNotFound.name().to_owned(),
                message: format!("the store at {host} does not have the file"),
                metadata: BTreeMap::new(),
                retry_delay: None,
                request_id: None,
            }));
        }
        check("download", &host, status)?;
        let pieces = stream::poll_fn(move |cx| {
            loop {
                let frame = ready!(Pin::new(&mut body).poll_frame(cx));
                return Poll::Ready(match frame {
                    Some(Ok(frame)) => match frame.into_data() {
                        Ok(data) => Some(Ok(data)),
                        // Ignores frames after the file's data, such as trailers.
                        Err(_) => continue,
                    },
                    Some(Err(error)) => Some(Err(failed("download", &host, &error))),
                    None => None,
                });
            }
        });
        Ok(pieces.boxed())
    }
}

/// Sends a file to the signed URL of an upload.
///
/// # Errors
/// After the outer error the same `upload` can be retried, which costs none of the user's
/// budget. The inner one means that the store has rejected the URL, such as after its expiry.
pub async fn send_file(
    upload: &v1::CreateUploadResponse,
    size_bytes: u64,
    data: impl AsyncRead + Send + Unpin + 'static,
) -> Result<Result<(), ClientError>, ClientError> {
    let method: Method = upload.method.parse().map_err(unusable)?;
    let mut request = Request::builder().method(method).uri(&upload.upload_url);
    for (name, value) in &upload.headers {
        request = request.header(name, value);
    }
    let left = size_bytes;
    let body = Body::new(Upload { data, left });
    let request = request.header(CONTENT_LENGTH, size_bytes).body(body);
    let (host, status, _) = request_store("upload", request.map_err(unusable)?).await?;
    let is_transient = status.is_server_error()
        || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status);
    match check("upload", &host, status) {
        Err(error) if is_transient => Err(error),
        outcome => Ok(outcome),
    }
}

/// Sends a request to the object store. Returns its host and its response.
async fn request_store(
    what: &'static str,
    request: Request<Body>,
) -> Result<(String, StatusCode, Body), ClientError> {
    let uri = request.uri();
    let host = uri.authority().map(ToString::to_string).unwrap_or_default();
    let client = Client::builder(TokioExecutor::new());
    let answer = match uri.scheme_str() {
        Some("https") => {
            let https = HttpsConnectorBuilder::new()
                .with_provider_and_native_roots(default_provider())
                .map_err(|error| ClientError::Config(error.to_string()))?;
            let https = https.https_only().enable_http1().build();
            client.build(https).request(request).await
        }
        // HTTP without TLS, for development. It needs no CAs.
        _ => client.build_http().request(request).await,
    };
    let answer = answer.map_err(|error| failed(what, &host, &error))?;
    Ok((host, answer.status(), Body::new(answer.into_body())))
}

fn check(what: &'static str, host: &str, status: StatusCode) -> Result<(), ClientError> {
    if status.is_success() {
        Ok(())
    } else {
        Err(ClientError::Unavailable {
            what,
            endpoint: host.to_owned(),
            message: format!("the store returned {status}"),
        })
    }
}

/// Converts an error together with its causes, which have more details.
fn failed(what: &'static str, host: &str, error: &dyn Error) -> ClientError {
    let mut message = error.to_string();
    let mut source = error.source();
    while let Some(below) = source {
        message = format!("{message}: {below}");
        source = below.source();
    }
    ClientError::Unavailable {
        what,
        endpoint: host.to_owned(),
        message,
    }
}

/// The error for an upload URL from the node that is invalid.
fn unusable(error: impl Display) -> ClientError {
    ClientError::Protocol(format!("the node returned an invalid upload: {error}"))
}

/// The body of an upload: exactly the announced number of bytes. Shorter data is an error, and
/// further data is not read.
struct Upload<R> {
    data: R,
    /// The number of remaining bytes.
    left: u64,
}

impl<R: AsyncRead + Unpin> http_body::Body for Upload<R> {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
        let this = self.get_mut();
        if this.left == 0 {
            return Poll::Ready(None);
        }
        let room = usize::try_from(this.left).unwrap_or(usize::MAX);
        let mut piece = vec![0; room.min(PIECE_BYTES)];
        let mut buffer = ReadBuf::new(&mut piece);
        ready!(Pin::new(&mut this.data).poll_read(cx, &mut buffer))?;
        let read = buffer.filled().len();
        if read == 0 {
            let error = std::io::ErrorKind::UnexpectedEof;
            return Poll::Ready(Some(Err(error.into())));
        }
        piece.truncate(read);
        this.left -= read as u64;
        Poll::Ready(Some(Ok(Frame::data(piece.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}
