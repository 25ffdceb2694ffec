//! Which connections a port keeps, evicts and closes.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use carillon_auth::tls::{CertificateFiles, ClientCertPolicy, Tls, TlsFiles};
use carillon_config::{Cidr, ClientConfig};
use carillon_ports::connections::{
    CONNECTIONS_PER_USER_MAX, Client, ConnectionLimits, Connections, OpenConnection,
};
use carillon_ports::listen::{GuardedListener, GuardedStream, Protocol};
use carillon_ports::overload::OverloadMonitor;
use carillon_ports::proxies::TrustedProxies;
use carillon_telemetry::metrics::{ConnectionMetrics, MetricValues, registry};
use futures_util::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::server::Connected as _;

const SECOND: Duration = Duration::from_secs(1);
const HTTP1: Protocol = Protocol::Http1 {
    headers_within: Duration::from_secs(10),
    idle_max: Duration::from_secs(120),
};
const HTTP2: Protocol = Protocol::Http2 {
    begins_within: Duration::from_secs(10),
};

fn table(connections_max: usize, anonymous_max: usize) -> Arc<Connections> {
    Connections::new(ConnectionLimits {
        name: "connections_max",
        connections_max,
        anonymous_max,
    })
}

fn open(table: &Arc<Connections>, host: u8) -> OpenConnection {
    let address = SocketAddr::from(([10, 0, 0, host], 1));
    table.open(address).expect("a place")
}

#[test]
fn flood_of_one_address_evicts_only_its_own_connections() {
    for table in [table(8, 100), table(100, 8)] {
        let probe = open(&table, 1);
        let flood: Vec<_> = (0..100).map(|_| open(&table, 2)).collect();
        assert!(!probe.is_evicted());
        assert!(flood[..93].iter().all(|connection| connection.is_evicted()));
        assert!(!flood[93..].iter().any(|connection| connection.is_evicted()));
    }
}

#[test]
fn flood_of_many_addresses_evicts_oldest_connection_first() {
    let table = table(8, 8);
    let flood: Vec<_> = (0..100).rev().map(|host| open(&table, host)).collect();
    assert!(flood[..92].iter().all(|connection| connection.is_evicted()));
    assert!(!flood[92..].iter().any(|connection| connection.is_evicted()));
}

#[test]
fn full_port_evicts_idle_connections_but_none_in_use() {
    let table = table(2, 2);
    let (busy, idle) = (open(&table, 1), open(&table, 1));
    let _call = busy.begin_call(Client::User("ann"));
    drop(idle.begin_call(Client::Trusted));
    let new = open(&table, 2);
    assert!(idle.is_evicted() && !busy.is_evicted());
    let _call = new.begin_call(Client::User("bob"));
    let address = SocketAddr::from(([10, 0, 0, 1], 1));
    assert!(table.open(address).is_none());
    drop(new);
    assert!(table.open(address).is_some());
}

#[test]
fn user_keeps_limited_idle_connections_and_proxy_all() {
    let table = table(10_000, 10_000);
    let used_by = |users: &[&str]| {
        let connection = open(&table, 1);
        for user in users {
            drop(connection.begin_call(Client::User(user)));
        }
        connection
    };
    let shared: Vec<_> = (0..200).map(|_| used_by(&["eve", "ann"])).collect();
    let own: Vec<_> = (0..200).map(|_| used_by(&["eve"])).collect();
    let kept = |all: &[OpenConnection]| {
        all.iter()
            .filter(|connection| !connection.is_evicted())
            .count()
    };
    assert_eq!((kept(&shared), kept(&own)), (200, CONNECTIONS_PER_USER_MAX));
}

struct Port {
    listener: GuardedListener,
    address: SocketAddr,
    registry: carillon_metrics::Registry,
}

impl Port {
    async fn new(protocol: Protocol) -> Self {
        let mut registry = registry();
        let metrics = ConnectionMetrics::register(&mut registry).of("client");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        Self {
            address: listener.local_addr().expect("an address"),
            listener: GuardedListener::new(listener, table(1, 1), protocol, metrics),
            registry,
        }
    }

    async fn connect(&self) -> (TcpStream, GuardedStream) {
        let client = TcpStream::connect(self.address).await.expect("connected");
        client.set_nodelay(true).expect("an option");
        (client, self.listener.next().await)
    }

    fn assert_counted(&self, name: &str, count: u64) {
        let text = MetricValues::default()
            .render(&self.registry)
            .expect("text");
        let line = format!("carillon_{name}_total{{port=\"client\"}} {count}\n");
        assert!(text.contains(&line), "{line} in\n{text}");
    }

    /// Asserts that a new connection is closed, and that the listener does not return it.
    async fn assert_closes_new(&self) {
        let mut late = TcpStream::connect(self.address).await.expect("connected");
        tokio::select! {
            _ = self.listener.next() => panic!("the connection was accepted"),
            read = late.read_u8() => assert!(read.is_err(), "{read:?}"),
        }
    }
}

/// The seconds until the node closes the connection; `None` if it is open after an hour. With
/// `trickles`, the client sends a byte each second.
async fn closed_after_s(
    client: &mut (impl AsyncWrite + Unpin),
    stream: &mut GuardedStream,
    trickles: bool,
) -> Option<u64> {
    tokio::time::pause();
    let began = Instant::now();
    let mut closed_after_s = None;
    while closed_after_s.is_none() && began.elapsed() < 3_600 * SECOND {
        if trickles {
            client.write_all(b"x").await.expect("written");
        }
        if let Ok(Err(error)) = timeout(SECOND, stream.read_to_end(&mut Vec::new())).await {
            assert_eq!(error.kind(), ErrorKind::TimedOut);
            closed_after_s = Some(began.elapsed().as_secs());
        }
    }
    tokio::time::resume();
    closed_after_s
}

#[tokio::test]
async fn only_calls_keep_a_connection_open() {
    let peer = Protocol::Peer {
        begins_within: 60 * SECOND,
    };
    let (user, anonymous) = (Some(Client::User("ann")), Some(Client::Anonymous));
    for (protocol, call, trickles, expected_s) in [
        (HTTP2, None, true, Some(10)),
        (HTTP2, anonymous, true, Some(120)),
        (HTTP2, user, false, None),
        (HTTP1, None, false, Some(10)),
        (HTTP1, None, true, Some(10)),
        (HTTP1, user, true, Some(10)),
        (HTTP1, user, false, Some(120)),
        (peer, None, false, Some(60)),
        (peer, None, true, None),
    ] {
        let port = Port::new(protocol).await;
        let (mut client, mut stream) = port.connect().await;
        drop(call.map(|call| stream.connect_info().connection().begin_call(call)));
        let actual_s = closed_after_s(&mut client, &mut stream, trickles).await;
        let is_expected = match actual_s.zip(expected_s) {
            Some((actual_s, expected_s)) => actual_s.abs_diff(expected_s) <= 5,
            None => actual_s == expected_s,
        };
        assert!(is_expected, "{protocol:?} {call:?} {trickles} {actual_s:?}");
        port.assert_counted("connections_idle_closed", expected_s.is_some().into());
    }
}

#[tokio::test]
async fn detection_of_http2_keeps_the_bytes_and_the_idle_timeout() {
    for (start, is_http2, expected_s) in [(b"PRI *", true, 120), (b"POST ", false, 10)] {
        let port = Port::new(HTTP1).await;
        let (mut client, mut stream) = port.connect().await;
        client.write_all(start).await.expect("written");
        assert_eq!(stream.detect_http2().await.expect("read"), is_http2);
        let mut read = [0_u8; 5];
        stream.read_exact(&mut read).await.expect("read");
        assert_eq!(&read, start);
        let info = stream.connect_info();
        drop(info.connection().begin_call(Client::User("ann")));
        let actual_s = closed_after_s(&mut client, &mut stream, true).await;
        assert!(actual_s.expect("closed").abs_diff(expected_s) <= 5);
    }
}

#[tokio::test]
async fn long_call_keeps_its_connection_open_until_client_stops_reading() {
    let port = Port::new(HTTP1).await;
    let (mut client, mut stream) = port.connect().await;
    let info = stream.connect_info();
    let _call = info.connection().begin_call(Client::User("ann"));
    assert_eq!(closed_after_s(&mut client, &mut stream, false).await, None);
    tokio::time::pause();
    let mut endless = tokio::io::repeat(0);
    let stalled = tokio::io::copy(&mut endless, &mut stream).await;
    assert_eq!(stalled.expect_err("closed").kind(), ErrorKind::TimedOut);
}

#[tokio::test]
async fn full_socket_closes_only_anonymous_connection() {
    for (caller, is_closed) in [(Client::Anonymous, true), (Client::User("ann"), false)] {
        let port = Port::new(HTTP2).await;
        let (mut client, mut stream) = port.connect().await;
        client.write_all(b"x").await.expect("written");
        stream.read_u8().await.expect("read");
        let _call = stream.connect_info().connection().begin_call(caller);
        // More writes than the runtime allows a task without a pause.
        for _ in 0..200 {
            stream.write_all(b"x").await.expect("not full");
        }
        tokio::time::pause();
        let mut endless = tokio::io::repeat(0);
        let written = timeout(SECOND, tokio::io::copy(&mut endless, &mut stream)).await;
        tokio::time::resume();
        assert_eq!(written.is_ok(), is_closed, "{caller:?}");
        port.assert_counted("connections_idle_closed", is_closed.into());
    }
}

#[tokio::test]
async fn full_socket_closes_connection_of_user_with_many_unwritten_errors() {
    for (unwritten, is_closed) in [(2_000, false), (3_000, true)] {
        let port = Port::new(HTTP2).await;
        let (_client, mut stream) = port.connect().await;
        let connection = stream.connect_info().connection().clone();
        let _call = connection.begin_call(Client::User("ann"));
        let mut errors: Vec<_> = (0..3_000).map(|_| connection.begin_error()).collect();
        errors.truncate(unwritten);
        tokio::time::pause();
        let mut endless = tokio::io::repeat(0);
        let written = timeout(SECOND, tokio::io::copy(&mut endless, &mut stream)).await;
        tokio::time::resume();
        assert_eq!(written.is_ok(), is_closed, "{unwritten} errors");
    }
}

/// The seconds until the node has read 10,000 calls of these clients, on one connection.
async fn calls_take_s(clients: &[Client<'_>], succeed: bool) -> u64 {
    const HEADERS_FRAME: [u8; 9] = [0, 0, 0, 1, 5, 0, 0, 0, 1];
    let port = Port::new(HTTP2).await;
    let (mut client, mut stream) = port.connect().await;
    let connection = stream.connect_info().connection().clone();
    let calls: Vec<_> = clients
        .iter()
        .map(|client| connection.begin_call(*client))
        .collect();
    client.write_all(&[0; 24]).await.expect("a preface");
    stream.read_exact(&mut [0; 24]).await.expect("a preface");
    let mut waited = Duration::ZERO;
    // Paused time would pass while bytes are in flight. So the frames of a round arrive first.
    for _ in 0..100 {
        let frames = HEADERS_FRAME.repeat(100);
        client.write_all(&frames).await.expect("written");
        tokio::task::yield_now().await;
        tokio::time::pause();
        let began = Instant::now();
        for _ in 0..100 {
            stream.read_exact(&mut [0; 9]).await.expect("a frame");
            if succeed {
                calls[0].earn_credit(10, true);
            }
        }
        waited += began.elapsed();
        tokio::time::resume();
    }
    waited.as_secs()
}

#[tokio::test]
async fn only_rejected_calls_of_single_clients_are_slowed() {
    let [ann, bob] = ["ann", "bob"].map(Client::User);
    // After a burst of 4,400 calls, the node reads 440 each second.
    assert!((8..=14).contains(&calls_take_s(&[ann], false).await));
    assert!((8..=14).contains(&calls_take_s(&[Client::Anonymous], true).await));
    assert_eq!(calls_take_s(&[ann], true).await, 0);
    assert_eq!(calls_take_s(&[ann, bob], false).await, 0);
    assert_eq!(calls_take_s(&[Client::Trusted], false).await, 0);
}

#[tokio::test]
async fn web_requests_are_slowed_also_after_reconnecting() {
    let port = Port::new(HTTP1).await;
    let mut waited = Duration::ZERO;
    for _ in 0..2 {
        let (_client, stream) = port.connect().await;
        tokio::time::pause();
        let began = Instant::now();
        for _ in 0..4_400 {
            stream.connect_info().pay_for_call().await;
        }
        waited += began.elapsed();
        tokio::time::resume();
    }
    assert!(waited > 5 * SECOND && waited < 12 * SECOND, "{waited:?}");
}

/// TLS for both ends of a connection, with a certificate that is its own CA.
fn tls() -> Arc<Tls> {
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
    let uri = "carillon://demo/node/n1".try_into().expect("a URI");
    params.subject_alt_names.push(rcgen::SanType::URI(uri));
    let key_pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let signed = params.self_signed(&key_pair).expect("signed");
    let folder = tempfile::tempdir().expect("a folder");
    let [certificate, key] = ["own.pem", "own.key"].map(|name| folder.path().join(name));
    std::fs::write(&certificate, signed.pem()).expect("written");
    std::fs::write(&key, key_pair.serialize_pem()).expect("written");
    let files = TlsFiles {
        ca: certificate.clone(),
        own: CertificateFiles { certificate, key },
        clients: None,
    };
    Arc::new(Tls::load("demo", files).expect("usable"))
}

/// Only a flush with TLS can wait for the client.
#[tokio::test]
async fn connection_stays_open_when_client_reads_after_flush_has_waited() {
    const PART: [u8; 8 << 10] = [0; _];
    let (tls, port) = (tls(), Port::new(HTTP1).await);
    let listener = port.listener.encrypted(Some(&tls), ClientCertPolicy::Nodes);
    let address = port.address.to_string();
    let dialed = TcpStream::connect(&address).await.expect("connected");
    let (client, (mut stream, _call)) = tokio::join!(tls.dial(dialed, &address), async {
        let mut stream = listener.next().await;
        let info = stream.connect_info();
        let call = info.connection().begin_call(Client::User("ann"));
        stream.flush().await.expect("a handshake");
        (stream, call)
    });
    let mut client = client.expect("connected");
    let mut unread = Vec::new();
    while let Some(flushed) = stream.flush().now_or_never() {
        flushed.expect("flushed");
        stream.write_all(&PART).await.expect("buffered");
        unread.extend(PART);
    }
    tokio::try_join!(stream.flush(), client.read_exact(&mut unread)).expect("read");
    assert_eq!(closed_after_s(&mut client, &mut stream, false).await, None);
}

#[tokio::test]
async fn counts_evicted_and_refused_connections() {
    let port = Port::new(HTTP2).await;
    let (_first, mut unused) = port.connect().await;
    let read = tokio::spawn(async move { unused.read_u8().await });
    let (_second, used) = port.connect().await;
    let error = read.await.expect("a task").expect_err("evicted");
    assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
    port.assert_counted("connections_evicted", 1);
    port.assert_counted("connections_refused", 0);

    let _call = used.connect_info().connection().begin_call(Client::Trusted);
    port.assert_closes_new().await;
    port.assert_counted("connections_refused", 1);
}

#[tokio::test]
async fn closes_new_connections_while_overloaded() {
    // Each task starts later than after 1 ns, so the node always counts as overloaded.
    let overload = OverloadMonitor::new(Duration::from_nanos(1), &mut registry());
    let mut port = Port::new(HTTP2).await;
    port.listener = port.listener.under(Some(&overload));
    let _before = port.connect().await;
    tokio::spawn(overload.clone().run());
    while overload.accepts_connections() {
        sleep(Duration::from_millis(10)).await;
    }
    port.assert_closes_new().await;
}

/// Makes `socket(AF_INET6, …)` fail in this thread, as on a kernel without IPv6. See seccomp(2).
#[cfg(all(target_os = "linux", target_endian = "little"))]
#[expect(unsafe_code, reason = "no dependency has a safe call for seccomp")]
fn disable_ipv6() {
    use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W, seccomp_data};
    use std::mem::offset_of;

    let instruction = |code: u32, k: u32, jf: u8| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf,
        k,
    };
    let load = |offset: usize| instruction(BPF_LD | BPF_W | BPF_ABS, offset as u32, 0);
    let skip_unless = |value, count| instruction(BPF_JMP | BPF_JEQ, value, count);
    let error = libc::SECCOMP_RET_ERRNO | libc::EAFNOSUPPORT as u32;
    let mut filter = [
        load(offset_of!(seccomp_data, nr)),
        skip_unless(libc::SYS_socket as u32, 3),
        load(offset_of!(seccomp_data, args)),
        skip_unless(libc::AF_INET6 as u32, 1),
        instruction(BPF_RET, error, 0),
        instruction(BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
    ];
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: `program` points to `filter`, which the kernel copies during the call.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
        assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, mode, &program), 0);
    }
}

#[cfg(all(target_os = "linux", target_endian = "little"))]
#[test]
fn all_addresses_are_those_of_ipv4_when_the_kernel_has_no_ipv6() {
    let test = || {
        disable_ipv6();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_io().build().expect("a runtime");
        let bind = |address: &str| {
            let address = address.parse().expect("an address");
            runtime.block_on(async { carillon_ports::http::bind("clients", address) })
        };
        let bound = bind("[::]:0").expect("the fallback").local_addr();
        assert_eq!(bound.expect("an address").ip().to_string(), "0.0.0.0");
        assert!(bind("[::1]:0").is_err(), "loopback must not become public");
    };
    std::thread::spawn(test).join().expect("the test passes");
}

const PROXY_V1: &[u8] = b"PROXY TCP4 192.0.2.7 10.0.0.1 4000 443\r\n";
const LOOPBACK: &[&str] = &["127.0.0.0/8"];

/// A port for three connections that trusts these TCP proxies and HTTP proxies.
async fn port_behind(tcp: &[&str], http: &[&str]) -> Port {
    let range = |text: &&str| Cidr::parse(text).expect("a range");
    let proxies = TrustedProxies::of(&ClientConfig {
        proxy_protocol_from: tcp.iter().map(range).collect(),
        forwarded_for_from: http.iter().map(range).collect(),
        ..ClientConfig::default()
    });
    let mut registry = registry();
    let metrics = ConnectionMetrics::register(&mut registry).of("client");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    Port {
        address: listener.local_addr().expect("an address"),
        listener: GuardedListener::new(listener, table(3, 3), HTTP1, metrics).behind(proxies),
        registry,
    }
}

/// Sends bytes in parts, and returns the connection with what the server reads of them.
async fn received(
    port: &Port,
    bytes: &[u8],
    part_bytes: usize,
) -> std::io::Result<(GuardedStream, Vec<u8>)> {
    let (mut client, mut stream) = port.connect().await;
    let write = async move {
        for part in bytes.chunks(part_bytes) {
            client.write_all(part).await.expect("written");
            tokio::task::yield_now().await;
        }
    };
    let mut read = Vec::new();
    let ((), outcome) = tokio::join!(write, stream.read_to_end(&mut read));
    outcome.map(|_| (stream, read))
}

/// The client of a request with these lines of `X-Forwarded-For`.
fn client_of(stream: &GuardedStream, lines: &[&str]) -> String {
    let mut headers = http::HeaderMap::new();
    for line in lines {
        let value = http::HeaderValue::from_bytes(line.as_bytes()).expect("a value");
        headers.append("x-forwarded-for", value);
    }
    let mut info = stream.connect_info();
    info.read_forwarded_for(&headers);
    info.client_address().to_string()
}

fn proxy_v2(command: u8, extension_bytes: u16) -> Vec<u8> {
    let mut header = b"\r\n\r\n\0\r\nQUIT\n".to_vec();
    header.extend([0x20 | command, 0x11]);
    header.extend((12 + extension_bytes).to_be_bytes());
    header.extend([192, 0, 2, 8, 10, 0, 0, 1, 0, 1, 0, 2]);
    header.resize(header.len() + usize::from(extension_bytes), 0);
    header
}

#[tokio::test]
async fn only_first_proxy_header_names_client_in_parts_of_any_size() {
    let port = port_behind(LOOPBACK, &[]).await;
    for (header, client) in [
        (PROXY_V1.to_vec(), "192.0.2.7"),
        (
            b"PROXY TCP6 2001:db8::7 ::1 1 2\r\n".to_vec(),
            "2001:db8::7",
        ),
        (
            b"PROXY TCP6 ::ffff:192.0.2.9 ::1 1 2\r\n".to_vec(),
            "192.0.2.9",
        ),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127.0.0.1"),
        (proxy_v2(1, 90), "192.0.2.8"),
        (proxy_v2(0, 0), "127.0.0.1"),
    ] {
        for part_bytes in [1, 7, 1_000] {
            let bytes = [header.as_slice(), PROXY_V1].concat();
            let (stream, read) = received(&port, &bytes, part_bytes).await.expect("read");
            assert_eq!(read, PROXY_V1);
            assert_eq!(client_of(&stream, &["203.0.113.1"]), client);
        }
    }
}

#[tokio::test]
async fn connection_keeps_its_address_without_header_or_trust() {
    for (trusted, bytes) in [
        ("127.0.0.1", b"POST /".as_slice()),
        ("10.0.0.0/8", PROXY_V1),
    ] {
        let port = port_behind(&[trusted], &["10.0.0.0/8"]).await;
        let (stream, read) = received(&port, bytes, 1_000).await.expect("read");
        assert_eq!(read, bytes);
        assert_eq!(client_of(&stream, &["203.0.113.1"]), "127.0.0.1");
    }
}

#[tokio::test]
async fn connection_fails_when_proxy_header_is_invalid_cut_or_too_large() {
    let port = port_behind(LOOPBACK, &[]).await;
    let invalid = b"PROXY TCP4 a b 1 2\r\n".to_vec();
    for bytes in [invalid, PROXY_V1[..20].to_vec(), proxy_v2(1, 6_000)] {
        assert!(received(&port, &bytes, 10_000).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn unfinished_proxy_header_times_out() {
    let port = port_behind(LOOPBACK, &[]).await;
    let (mut client, mut stream) = port.connect().await;
    client.write_all(&PROXY_V1[..20]).await.expect("written");
    let error = stream.read_u8().await.expect_err("closed");
    assert_eq!(error.kind(), ErrorKind::TimedOut);
}

#[tokio::test]
async fn forwarded_for_names_last_address_that_is_no_trusted_proxy() {
    let port = port_behind(LOOPBACK, &["127.0.0.1", "10.0.0.0/8"]).await;
    let (_client, stream) = port.connect().await;
    for (lines, client) in [
        (vec!["203.0.113.1, 192.0.2.7, 10.1.1.1"], "192.0.2.7"),
        (vec!["203.0.113.1", "192.0.2.7:80"], "192.0.2.7"),
        (vec!["ü,::ffff:192.0.2.7"], "192.0.2.7"),
        (vec!["[2001:db8::7]:80"], "2001:db8::7"),
        (vec!["[2001:db8::7]"], "2001:db8::7"),
        (vec!["203.0.113.1, unknown"], "127.0.0.1"),
        (vec![], "127.0.0.1"),
    ] {
        assert_eq!(client_of(&stream, &lines), client, "{lines:?}");
    }
    // The client of a TCP proxy does not inherit the trust in that proxy.
    let (stream, _) = received(&port, PROXY_V1, 1_000).await.expect("read");
    assert_eq!(client_of(&stream, &["203.0.113.1"]), "192.0.2.7");
}

#[tokio::test]
async fn flood_behind_proxy_evicts_only_its_own_connections() {
    for is_tcp in [true, false] {
        let port = port_behind(LOOPBACK, LOOPBACK).await;
        let mut streams = Vec::new();
        for host in [1, 2, 2, 2, 2] {
            let client = format!("192.0.2.{host}");
            let header = format!("PROXY TCP4 {client} 10.0.0.1 1 2\r\n");
            let bytes = if is_tcp { header.as_str() } else { "GET /" };
            let (stream, _) = received(&port, bytes.as_bytes(), 1_000)
                .await
                .expect("read");
            assert_eq!(client_of(&stream, &[client.as_str()]), client);
            streams.push(stream);
        }
        let is_evicted = |stream: &GuardedStream| stream.connect_info().connection().is_evicted();
        let evicted: Vec<bool> = streams.iter().map(is_evicted).collect();
        assert_eq!(evicted, [false, true, true, false, false]);
    }
}
