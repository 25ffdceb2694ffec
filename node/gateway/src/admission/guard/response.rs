//! Keeps a response in its caller's budget until the transport has written it.
//!
//! A client that reads nothing makes the node hold its responses. So each part of a response owns
//! its charge, which ends when the transport drops the bytes. Errors are counted in the same way.
//!
//! A gRPC error has no body, only headers. So the value of its header `grpc-status` owns the count.
//! A successful response gives its connection *read credit*: the right to send further frames and
//! calls.
//!
//! The *budget* limits the memory that a caller's buffers take on this node. A [`Charge`] is the
//! share of one buffer, and a [`Permit`] counts an admitted call. Both end when they are dropped.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use carillon_ports::connections::Connection;
use carillon_proto::methods::Method;
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;

use super::PortKind;
use super::body::Polled;
use crate::admission::budget::{Charge, Permit};

/// Counts the gRPC error in these headers or trailers, if there is one, until they are written.
pub(super) fn count_error(headers: &mut HeaderMap, connection: Option<&Connection>) {
    if let Some(code) = headers.get_mut(Status::GRPC_STATUS)
        && code != "0"
        && let Some(error) = connection.and_then(Connection::begin_error)
        && let Ok(mut counted) = HeaderValue::from_maybe_shared(Bytes::from_owner(ChargedBytes {
            bytes: Bytes::copy_from_slice(code.as_bytes()),
            _charge: error,
        }))
    {
        // Otherwise the table of the header compression would keep the value, and with it the
        // count.
        counted.set_sensitive(true);
        *code = counted;
    }
}

/// A part of a response, charged until the transport drops it.
struct ChargedBytes<C> {
    bytes: Bytes,
    _charge: C,
}

impl<C> AsRef<[u8]> for ChargedBytes<C> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The body of a response. The transport keeps the parts that the client does not read, also after
/// the body has ended. So each part holds the call's permit and its own charge.
pub(super) struct ResponseBody {
    inner: Body,
    permit: Arc<Permit>,
    /// Whether gRPC trailers with an error replace a part that does not fit into the budget.
    may_reject: bool,
    /// The HTTP/2 connection, which counts errors.
    connection: Option<Arc<Connection>>,
    /// Whether the response lets the node read more from its connection.
    earns_credit: bool,
    /// Whether a part has earned credit. The first one also returns the cost of the call.
    has_begun: bool,
}

impl ResponseBody {
    pub fn wrap(
        mut response: Response<Body>,
        permit: Arc<Permit>,
        connection: Option<Arc<Connection>>,
        (method, port): (Option<&Method>, PortKind),
    ) -> Response<Body> {
        count_error(response.headers_mut(), connection.as_deref());
        // A read has changed nothing, so an error may replace its response.
        let may_reject = port == PortKind::Grpc && method.is_some_and(Method::is_read);
        // Credit pays for work that no rate limit counts, so only a priced call earns it back.
        // Only the methods of the API have rate limits; files and server reflection do not.
        let earns_credit = method.is_some() && response.status().is_success();
        response.map(|inner| {
            Body::new(Self {
                inner,
                permit,
                may_reject,
                connection,
                earns_credit,
                has_begun: false,
            })
        })
    }

    /// Attaches a charge to a part. If it does not fit and `may_reject` is set, ends the response
    /// with an error instead.
    fn charged(&mut self, bytes: Bytes) -> Result<Frame<Bytes>, Status> {
        let mut charge = Charge::new(self.permit.clone());
        // The caller must get the result of a change, also beyond its budget.
        if !self.may_reject {
            charge.resize(bytes.len());
        } else if let Err(failure) = charge.try_resize(bytes.len()) {
            self.inner = Body::empty();
            let mut trailers = HeaderMap::new();
            failure.into_status().add_header(&mut trailers)?;
            return Ok(Frame::trailers(trailers));
        }
        if self.earns_credit {
            let has_begun = std::mem::replace(&mut self.has_begun, true);
            self.permit.earn_credit(bytes.len(), !has_begun);
        }
        Ok(Frame::data(Bytes::from_owner(ChargedBytes {
            bytes,
            _charge: charge,
        })))
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        Poll::Ready(frame.map(|frame| {
            let mut frame = match frame?.into_data() {
                Ok(bytes) => self.charged(bytes)?,
                Err(trailers) => trailers,
            };
            if let Some(trailers) = frame.trailers_mut() {
                count_error(trailers, self.connection.as_deref());
            }
            Ok(frame)
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
