//! Accepts connections, and closes those that are evicted or miss a deadline.
//!
//! A connection costs memory and a file descriptor before its first byte. Only calls keep it open:
//! bytes do not, because a client can send pings, or one byte of a header, without end.
//! [`crate::connections`] limits their number. A connection without read credit is not read.
//!
//! [`GuardedListener`] accepts for one port, and the HTTP server reads and writes the resulting
//! [`GuardedStream`]. No separate task watches a connection: each read and write checks for
//! eviction and deadlines, and fails to make the server close it.
//!
//! A connection is *anonymous* until its first call with a valid credential, and *trusted* if it
//! belongs to a backend, an operator, a node or a proxy. A full port *evicts* an unused connection
//! for a new one. *Read credit* is what an untrusted client may still send without a successful
//! response.

use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use carillon_auth::identity::Identity;
use carillon_auth::tls::{ClientCertPolicy, Tls, Transport};
use carillon_telemetry::metrics::PortMetrics;
use http::HeaderMap;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, Sleep};
use tonic::transport::server::Connected;

use crate::accept::ListenQueue;
use crate::connections::{
    Addresses, CallInFlight, Client, Connection, Connections, OpenConnection,
};
use crate::credit::{
    CALL_COST, FRAME_HEADER_BYTES, FrameCounter, PAUSE, PREFACE_BYTES, http1_cost,
};
use crate::overload::OverloadMonitor;
use crate::proxies::{HeaderReader, TrustedProxies};

/// Delay before a retry after a failed accept, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of connections that a port accepts before the other tasks run. Their handshakes
/// then run in a row, and those of TLS take longer.
const ACCEPT_BATCH_MAX: u64 = 32;
const TLS_ACCEPT_BATCH_MAX: u64 = 8;
/// The first bytes that an HTTP/2 client must send: the preface, and the header of its SETTINGS
/// frame.
const HTTP2_BEGIN_BYTES: u8 = (PREFACE_BYTES + FRAME_HEADER_BYTES) as u8;
/// Idle timeout of HTTP/2 connections that have had anonymous calls only. Longer than the intervals
/// of health checks.
const ANONYMOUS_IDLE_MAX: Duration = Duration::from_secs(120);
/// Maximum time for which an HTTP/1.1 client reads nothing of the bytes that wait for it.
const WRITE_STALL_MAX: Duration = Duration::from_secs(60);
/// Maximum size of one read of an HTTP/2 client that needs credit, in bytes.
const READ_BYTES_MAX: usize = 16 << 10;

/// The protocol of a port, with its time limits.
#[derive(Debug, Clone, Copy)]
pub enum Protocol {
    /// HTTP/2 between nodes. Only a node completes the TLS handshake, and keep-alive pings detect
    /// dead connections.
    Peer {
        /// Time limit for the preface.
        begins_within: Duration,
    },
    /// gRPC. After an authenticated call, a connection may be idle without limit.
    Http2 {
        /// Time limit for the headers of the first call.
        begins_within: Duration,
    },
    /// HTTP/1.1 and WebSockets; after [`GuardedStream::detect_http2`] also HTTP/2.
    Http1 {
        /// Time limit for the headers of a request, from their first byte. For the first request it
        /// begins when the connection opens.
        headers_within: Duration,
        /// Time limit between two requests.
        idle_max: Duration,
    },
}

/// Accepts connections within a limit.
pub struct GuardedListener {
    queue: ListenQueue,
    connections: Arc<Connections>,
    port: Arc<Port>,
    encryption: Option<(Arc<Tls>, ClientCertPolicy)>,
    /// Closes new connections while the node is overloaded.
    overload: Option<Arc<OverloadMonitor>>,
}

/// What all connections of a port share.
#[derive(Clone)]
struct Port {
    protocol: Protocol,
    metrics: PortMetrics,
    proxies: TrustedProxies,
}

impl Port {
    /// Counts a pause of a connection without read credit. The result ends with it.
    fn pause(&self, connection: &Connection) -> Sleep {
        // Warnings in this file appear only at the 1st, 2nd, 4th, … event, so that a flood does
        // not fill the log.
        let total = self.metrics.connection_paused();
        if total.is_power_of_two() {
            let from = connection.addresses().client;
            tracing::warn!(%from, total, "connection paused for a flood of frames or rejected calls");
        }
        tokio::time::sleep(PAUSE)
    }
}

impl GuardedListener {
    /// Accepts connections within the limits of `connections`, which several ports may share.
    pub fn new(
        listener: TcpListener,
        connections: Arc<Connections>,
        protocol: Protocol,
        metrics: PortMetrics,
    ) -> Self {
        Self {
            queue: ListenQueue::new(listener),
            connections,
            port: Arc::new(Port {
                protocol,
                metrics,
                proxies: TrustedProxies::default(),
            }),
            encryption: None,
            overload: None,
        }
    }

    /// Closes new connections while the node is overloaded. They are closed before the TLS
    /// handshake, which is the most expensive part of a connection.
    #[must_use]
    pub fn under(mut self, overload: Option<&Arc<OverloadMonitor>>) -> Self {
        self.overload = overload.cloned();
        self
    }

    /// Closes the connections that wait to be accepted, if many arrive and the queue is not empty
    /// for seconds. Their clients would time out before the node reaches them.
    #[must_use]
    pub fn with_short_queue(mut self, overload: &Arc<OverloadMonitor>) -> Self {
        self.queue.overload = overload.is_enabled().then(|| overload.clone());
        self
    }

    /// Lets these proxies name the addresses of their clients.
    #[must_use]
    pub fn behind(mut self, proxies: TrustedProxies) -> Self {
        Arc::make_mut(&mut self.port).proxies = proxies;
        self
    }

    /// Encrypts connections and checks client certificates, if TLS is configured.
    #[must_use]
    pub fn encrypted(mut self, tls: Option<&Arc<Tls>>, policy: ClientCertPolicy) -> Self {
        self.encryption = tls.map(|tls| (tls.clone(), policy));
        self
    }

    /// The accepted connections as a stream for a tonic server.
    pub fn incoming(self) -> impl futures_util::Stream<Item = io::Result<GuardedStream>> {
        futures_util::stream::unfold(self, |listener| async move {
            let stream = listener.next().await;
            Some((Ok(stream), listener))
        })
    }

    /// Waits for the next connection.
    pub async fn next(&self) -> GuardedStream {
        // Connections that open together also share their queries and log entries.
        let batch_max = match self.encryption {
            Some(_) => TLS_ACCEPT_BATCH_MAX,
            None => ACCEPT_BATCH_MAX,
        };
        if !self.connections.may_open_at_once(batch_max) {
            tokio::task::yield_now().await;
        }
        loop {
            let (stream, from) = match self.queue.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connection; will retry");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let overload = self.overload.as_ref();
            if overload.is_some_and(|overload| !overload.accepts_connections()) {
                continue;
            }
            match self.admit(stream, from) {
                Ok(stream) => return stream,
                Err(error) => {
                    let total = self.port.metrics.connection_refused();
                    if total.is_power_of_two() {
                        tracing::warn!(%from, total, %error, "connection refused");
                    }
                }
            }
        }
    }

    fn admit(&self, stream: TcpStream, remote: SocketAddr) -> io::Result<GuardedStream> {
        stream.set_nodelay(true)?;
        let connection = self.connections.open(remote).ok_or_else(|| {
            let limit = self.connections.limits().name;
            io::Error::other(format!("limit {limit} is reached"))
        })?;
        let owner = Arc::<OnceLock<Identity>>::default();
        let stream = match &self.encryption {
            None => Transport::plain(stream),
            Some((tls, policy)) => Transport::accepted(stream, tls.clone(), *policy, owner.clone()),
        };
        let due = Instant::now()
            + match self.port.protocol {
                Protocol::Peer { begins_within } | Protocol::Http2 { begins_within } => {
                    begins_within
                }
                Protocol::Http1 { headers_within, .. } => headers_within,
            };
        Ok(GuardedStream {
            stream,
            proxy_header: self.port.proxies.header_reader(connection.addresses().peer),
            // Without TLS there is no handshake that could fail.
            has_handshake_ended: self.encryption.is_none(),
            is_encrypted: self.encryption.is_some(),
            is_http2: matches!(self.port.protocol, Protocol::Http2 { .. }),
            unread: Bytes::new(),
            closed_because: None,
            preface_bytes_missing: HTTP2_BEGIN_BYTES,
            frames: FrameCounter::default(),
            pause: None,
            deadlines: Some(Box::new(Deadlines {
                timer: Box::pin(tokio::time::sleep_until(due)),
                // The first call is due, so no calls precede it.
                headers: Some((due, 0)),
                stalled_since: None,
                is_flushing: false,
            })),
            port: self.port.clone(),
            owner,
            peer_call: None,
            connection,
        })
    }
}

/// The peer of a connection.
#[derive(Clone)]
pub struct ConnectionInfo {
    /// The client that a trusted HTTP proxy has named for this request.
    forwarded_for: Option<IpAddr>,
    connection: Arc<Connection>,
    /// The identity in the client certificate. The TLS handshake sets it.
    owner: Arc<OnceLock<Identity>>,
    port: Arc<Port>,
}

impl ConnectionInfo {
    /// The address of the request's client, also behind trusted proxies.
    pub fn client_address(&self) -> IpAddr {
        self.forwarded_for
            .unwrap_or_else(|| self.connection.addresses().peer)
    }

    /// Takes the client's address from the headers of a request, if a trusted proxy has sent it.
    pub fn read_forwarded_for(&mut self, headers: &HeaderMap) {
        let peer = self.connection.addresses().peer;
        self.forwarded_for = self.port.proxies.forwarded_for(peer, headers);
        if let Some(client) = self.forwarded_for {
            self.connection.set_addresses(Addresses { peer, client });
        }
    }

    /// The identity in the client certificate, if the peer presented one.
    pub fn owner(&self) -> Option<&Identity> {
        self.owner.get()
    }

    /// The connection. Each call must be counted there, or the connection is closed as idle.
    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Waits until an HTTP/1.1 connection has read credit, and spends that of a call.
    /// The HTTP server calls this before each request, so a client whose calls keep failing slows
    /// down.
    pub async fn pay_for_call(&self) {
        let connection = &self.connection;
        while !connection.is_trusted() && connection.renewed_credit() == 0 {
            self.port.pause(connection).await;
        }
        connection.spend_credit(CALL_COST);
    }
}

/// The deadlines of a connection.
struct Deadlines {
    /// Fires no later than the next deadline. Calls do not move it.
    timer: Pin<Box<Sleep>>,
    /// When the headers of a call are due, and the number of calls before that call.
    headers: Option<(Instant, u32)>,
    /// Since when a write waits for the client.
    stalled_since: Option<Instant>,
    /// Whether TLS has buffered bytes that wait for the client.
    is_flushing: bool,
}

impl Deadlines {
    /// The time of the next check. The connection has missed a deadline if that is not after `now`.
    /// `None` if it has no further deadlines.
    fn next(&self, protocol: Protocol, connection: &Connection, now: Instant) -> Option<Instant> {
        // No call has begun since this deadline was set, so the headers are still missing.
        if let Some((due, calls_before)) = self.headers
            && calls_before == connection.calls_begun()
        {
            return Some(due);
        }

        // A connection that is not idle, or not stalled, counts from `now`. That only sets the time
        // of the next check.
        let idle_since = connection.idle_since().unwrap_or(now);
        match protocol {
            Protocol::Peer { .. } | Protocol::Http2 { .. } => {
                let is_anonymous = connection.is_anonymous();
                is_anonymous.then(|| idle_since + ANONYMOUS_IDLE_MAX)
            }
            Protocol::Http1 { idle_max, .. } => {
                let stalled_since = self.stalled_since.unwrap_or(now);
                Some((idle_since + idle_max).min(stalled_since + WRITE_STALL_MAX))
            }
        }
    }
}

/// Why the node closes a connection.
#[derive(Debug, Clone, Copy)]
enum CloseReason {
    Evicted,
    TimedOut,
}

impl From<CloseReason> for io::Error {
    fn from(reason: CloseReason) -> Self {
        match reason {
            CloseReason::Evicted => io::ErrorKind::ConnectionAborted.into(),
            CloseReason::TimedOut => io::ErrorKind::TimedOut.into(),
        }
    }
}

/// A connection whose reads and writes fail once it is evicted or has missed a deadline.
pub struct GuardedStream {
    stream: Transport,
    /// Present while a PROXY header may still come.
    proxy_header: Option<HeaderReader>,
    /// Whether the TLS handshake is done, if there is one.
    has_handshake_ended: bool,
    is_encrypted: bool,
    /// Whether a client speaks HTTP/2, so that its frames need credit.
    is_http2: bool,
    /// The bytes that have shown the protocol. The next read returns them.
    unread: Bytes,
    /// Once set, all further reads and writes fail.
    closed_because: Option<CloseReason>,
    /// Only for [`Protocol::Peer`]: what is still missing of [`HTTP2_BEGIN_BYTES`].
    preface_bytes_missing: u8,
    frames: FrameCounter,
    /// Ends when a connection without read credit may ask again.
    pause: Option<Pin<Box<Sleep>>>,
    /// `None` once the connection may be idle without limit.
    deadlines: Option<Box<Deadlines>>,
    port: Arc<Port>,
    owner: Arc<OnceLock<Identity>>,
    /// The connection of a node is in use for its whole life.
    peer_call: Option<CallInFlight>,
    connection: OpenConnection,
}

impl Connected for GuardedStream {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        ConnectionInfo {
            forwarded_for: None,
            connection: Arc::clone(&self.connection),
            owner: self.owner.clone(),
            port: self.port.clone(),
        }
    }
}

impl GuardedStream {
    /// Finds out whether a new connection begins with the preface of HTTP/2.
    ///
    /// # Errors
    /// Those of a read. The deadline of the first call applies.
    pub async fn detect_http2(&mut self) -> io::Result<bool> {
        // No other method begins with these letters.
        let mut start = [0_u8; 3];
        self.read_exact(&mut start).await?;
        self.is_http2 = &start == b"PRI";

        // The counter must see these bytes of the preface now, because `unread` bypasses it.
        self.connection.spend_credit(self.frames.cost(&start));
        self.unread = Bytes::copy_from_slice(&start);
        Ok(self.is_http2)
    }

    /// Reads the PROXY header, if one may come. Writes wait for it, too, because they drive the TLS
    /// handshake. The deadline of the first call applies.
    fn poll_proxy_header(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (Some(reader), Some(socket)) = (&mut self.proxy_header, self.stream.socket()) else {
            return Poll::Ready(Ok(()));
        };
        let polled = reader.poll_client(cx, socket);
        let Poll::Ready(Ok(client)) = polled else {
            return self.guarded(cx, polled.map_ok(|_| ()));
        };
        self.proxy_header = None;
        if let Some(client) = client {
            self.connection.set_addresses(Addresses::of(client));
        }
        Poll::Ready(Ok(()))
    }

    /// Handles the result of a read or write. Until the TLS handshake is done, each of them drives
    /// the handshake.
    fn guarded<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match &polled {
            Poll::Ready(Err(error)) if !self.has_handshake_ended => self.on_handshake_failed(error),
            Poll::Ready(_) => self.has_handshake_ended = true,
            Poll::Pending => self.connection.wake_on_change(cx.waker()),
        }
        if self.closed_because.is_none() {
            self.closed_because = self.poll_close(cx, polled.is_pending());
        }
        match self.closed_because {
            Some(reason) => Poll::Ready(Err(reason.into())),
            None => polled,
        }
    }

    /// Returns and counts the reason if the connection must close now.
    /// Deadlines are checked only if the read or write `is_pending`. Then the timer also wakes the
    /// task.
    fn poll_close(&mut self, cx: &mut Context<'_>, is_pending: bool) -> Option<CloseReason> {
        if self.connection.is_evicted() {
            let total = self.port.metrics.connection_evicted();
            if total.is_power_of_two() {
                let from = self.connection.addresses().client;
                tracing::warn!(%from, total, "unused connection evicted for a new one");
            }
            return Some(CloseReason::Evicted);
        }
        // A client that sends without pause also makes the task wait, when the task has used up its
        // budget in the runtime. The timer must not depend on that budget.
        let deadlines = self.deadlines.as_mut().filter(|_| is_pending)?;
        loop {
            let timer = tokio::task::coop::unconstrained(deadlines.timer.as_mut());
            if std::pin::pin!(timer).poll(cx).is_pending() {
                return None;
            }
            let now = Instant::now();
            match deadlines.next(self.port.protocol, &self.connection, now) {
                Some(next) if next > now => deadlines.timer.as_mut().reset(next),
                Some(_) => {
                    self.port.metrics.idle_closed();
                    return Some(CloseReason::TimedOut);
                }
                None => break,
            }
        }
        self.deadlines = None;
        None
    }

    /// Counts and logs a failed TLS handshake.
    fn on_handshake_failed(&mut self, error: &io::Error) {
        self.has_handshake_ended = true;
        // The client closed the connection without sending anything, like a TCP health check.
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return;
        }
        let failed = self.port.metrics.handshake_failed();
        if failed.is_power_of_two() {
            let from = self.connection.addresses().client;
            tracing::warn!(%from, failed, %error, "TLS handshake failed");
        }
    }

    /// Waits until `bytes_max` allows a read with the connection's credit, and returns its size.
    fn poll_credit(
        &mut self,
        cx: &mut Context<'_>,
        bytes_max: impl Fn(&FrameCounter, u32) -> usize,
    ) -> Poll<usize> {
        loop {
            let bytes_max = bytes_max(&self.frames, self.connection.renewed_credit());
            if bytes_max > 0 {
                self.pause = None;
                return Poll::Ready(bytes_max);
            }
            let begin = || Box::pin(self.port.pause(&self.connection));
            ready!(self.pause.get_or_insert_with(begin).as_mut().poll(cx));
            self.pause = None;
        }
    }

    /// Reads from an HTTP/1.1 client if it has credit.
    fn poll_read_http1(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_credit(cx, |_, credit| credit as usize));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.connection
            .spend_credit(http1_cost(buffer.filled().len() - before));
        Poll::Ready(Ok(()))
    }

    /// Reads as many bytes of an HTTP/2 client as its credit allows.
    fn poll_read_frames(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let bytes_max = ready!(self.poll_credit(cx, FrameCounter::read_bytes_max));
        let bytes_max = bytes_max.min(buffer.remaining()).min(READ_BYTES_MAX);
        // A part of `buffer` would have to be zeroed in each poll, which also makes its pages resident.
        let mut part = [MaybeUninit::uninit(); READ_BYTES_MAX];
        let mut part = ReadBuf::uninit(&mut part[..bytes_max]);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
        let cost = self.frames.cost(part.filled());
        self.connection.spend_credit(cost);
        buffer.put_slice(part.filled());
        Poll::Ready(Ok(()))
    }

    /// Updates the deadlines after a read of this many bytes.
    fn on_read(&mut self, bytes: usize) {
        let Some(deadlines) = self.deadlines.as_mut().filter(|_| bytes > 0) else {
            return;
        };
        match self.port.protocol {
            Protocol::Peer { .. } => {
                let bytes = u8::try_from(bytes).unwrap_or(u8::MAX);
                self.preface_bytes_missing = self.preface_bytes_missing.saturating_sub(bytes);
                if self.preface_bytes_missing == 0 {
                    self.peer_call = Some(self.connection.begin_call(Client::Trusted));
                    self.deadlines = None;
                }
            }
            Protocol::Http2 { .. } if !self.connection.is_anonymous() => self.deadlines = None,
            Protocol::Http2 { .. } => {}
            // A ping begins no request. The idle timeout ends headers that never finish.
            Protocol::Http1 { .. } if self.is_http2 => {}
            // The first bytes on an idle connection begin the next request. Later bytes of its
            // headers must not extend their deadline.
            Protocol::Http1 { headers_within, .. } => {
                let calls = self.connection.calls_begun();
                let have_begun = deadlines.headers.is_some_and(|(_, before)| before == calls);
                if !have_begun && self.connection.idle_since().is_some() {
                    let due = Instant::now() + headers_within;
                    deadlines.headers = Some((due, calls));
                    if due < deadlines.timer.deadline() {
                        deadlines.timer.as_mut().reset(due);
                    }
                }
            }
        }
    }

    /// Like [`GuardedStream::guarded`], and records whether the client reads.
    fn guarded_write<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Some(deadlines) = &mut self.deadlines {
            let since = || deadlines.stalled_since.unwrap_or_else(Instant::now);
            deadlines.stalled_since = polled.is_pending().then(since);
        }
        // A write also waits when the task has used up its budget in the runtime.
        let is_full = polled.is_pending() && tokio::task::coop::has_budget_remaining();
        if is_full && self.must_read_at_once() && self.closed_because.is_none() {
            self.port.metrics.idle_closed();
            self.closed_because = Some(CloseReason::TimedOut);
        }
        self.guarded(cx, polled)
    }

    /// Whether the connection closes as soon as its socket is full. HTTP/2 would keep the response
    /// of each stream in memory, and no budget counts those of anonymous and of rejected calls. They
    /// are so small that they do not fill the socket of a client that reads.
    fn must_read_at_once(&self) -> bool {
        // Before the first call, a write also waits for the TLS handshake.
        let connection = &self.connection;
        self.is_http2
            && connection.calls_begun() > 0
            && (connection.is_anonymous() || connection.has_too_many_errors())
    }
}

impl AsyncRead for GuardedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let bytes = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(bytes));
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_proxy_header(cx))?;
        let before = buffer.filled().len();
        let needs_credit = !self.connection.is_trusted();
        let read = match self.port.protocol {
            _ if needs_credit && self.is_http2 => self.poll_read_frames(cx, buffer),
            // A port without TLS takes the anonymous uploads of development mode.
            Protocol::Http1 { .. } if needs_credit && self.is_encrypted => {
                self.poll_read_http1(cx, buffer)
            }
            _ => Pin::new(&mut self.stream).poll_read(cx, buffer),
        };
        self.on_read(buffer.filled().len() - before);
        let read = self.guarded(cx, read);

        // `guarded` may turn a successful read into an error, and a failed read must return no
        // bytes.
        if let Poll::Ready(Err(_)) = read {
            buffer.set_filled(before);
        }
        read
    }
}

impl AsyncWrite for GuardedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_proxy_header(cx))?;
        let written = Pin::new(&mut self.stream).poll_write(cx, data);
        self.guarded_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_proxy_header(cx))?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.guarded_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_proxy_header(cx))?;
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        let deadlines = self.deadlines.as_mut();
        let was_flushing = deadlines.is_some_and(|deadlines| {
            std::mem::replace(&mut deadlines.is_flushing, flushed.is_pending())
        });
        // A flush without waiting says nothing about the client: a plain socket never waits.
        if was_flushing || flushed.is_pending() {
            self.guarded_write(cx, flushed)
        } else {
            self.guarded(cx, flushed)
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_shutdown(cx) {
            Poll::Pending => self.guarded_write(cx, Poll::Pending),
            done => done,
        }
    }
}
