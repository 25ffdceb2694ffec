//! Floods of frames and of rejected calls, which an HTTP/2 library would not send.

use std::time::Duration;

use anyhow::{Context as _, Result};
use carillon_tests::harness::http_get;
use carillon_tests::rpc;
use futures_util::future::try_join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::client::TlsStream;

use super::client::{Hostile, framed};
use super::{LIMIT, LONG_MESSAGES, VISIT_PAUSE, connect, populate, start, visit};
use crate::probe::ONE_AT_A_TIME;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const UNKNOWN_CALL: &str = "/carillon.v1.Chat/Unknown";
/// Number of frames or requests in one write of a flood.
const BATCH: usize = 100;

/// What a flood consists of.
#[derive(Debug, Clone, Copy)]
pub enum Flood {
    Pings,
    Calls,
    WebRequests,
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A string in header compression, without Huffman coding (RFC 7541, section 5.2).
fn literal(text: &str) -> Vec<u8> {
    let mut bytes = vec![text.len().min(127) as u8];
    if let Some(mut rest) = text.len().checked_sub(127) {
        while rest >= 128 {
            bytes.push(rest as u8 | 128);
            rest >>= 7;
        }
        bytes.push(rest as u8);
    }
    [&bytes, text.as_bytes()].concat()
}

fn headers(client: &Hostile, stream: u32, path: &str, flags: u8) -> Vec<u8> {
    let fields = [(":method", "POST"), (":scheme", "https"), (":path", path)];
    let token = client.authorization.as_deref();
    let token = token.map(|token| ("authorization", token));
    let fields = fields.into_iter().chain(token);
    let block = fields.flat_map(|(name, value)| [vec![0], literal(name), literal(value)].concat());
    frame(HEADERS, flags | END_HEADERS, stream, &Vec::from_iter(block))
}

/// Opens a connection on which flow control never stops the node.
async fn open(client: &Hostile) -> Result<TlsStream<TcpStream>> {
    open_at(client, &client.addresses.client).await
}

async fn open_at(client: &Hostile, address: &str) -> Result<TlsStream<TcpStream>> {
    let window = (1_u32 << 30).to_be_bytes();
    let mut stream = client.tls(address, "h2").await?;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let settings = frame(SETTINGS, 0, 0, &[&[0, 4][..], &window].concat());
    let begin = [preface, settings, frame(WINDOW_UPDATE, 0, 0, &window)];
    stream.write_all(&begin.concat()).await?;
    Ok(stream)
}

/// Writes without pause on eight connections, and reads the answers.
pub async fn flood(client: Hostile, flood: Flood) -> Result<()> {
    let connection = async || {
        let stream = match flood {
            Flood::WebRequests => client.tls(&client.addresses.web, "http/1.1").await?,
            Flood::Pings | Flood::Calls => open(&client).await?,
        };
        let (mut reader, mut writer) = tokio::io::split(stream);
        tokio::spawn(async move { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await });
        let mut items = (1..).step_by(2).map(|stream| match flood {
            Flood::Pings => frame(PING, 0, 0, &[0; 8]),
            Flood::Calls => headers(&client, stream, UNKNOWN_CALL, END_STREAM),
            Flood::WebRequests => format!("POST {UNKNOWN_CALL} HTTP/1.1\r\nHost: n\r\n\r\n").into(),
        });
        let mut batch = || Vec::from_iter(items.by_ref().take(BATCH).flatten());
        while writer.write_all(&batch()).await.is_ok() {}
        anyhow::Ok(())
    };
    let again = async |_| -> Result<()> {
        loop {
            connection().await?;
        }
    };
    try_join_all((0..8).map(again)).await.map(drop)
}

/// Waits until a counter of the port for gRPC clients is above 0.
async fn counted(client: &Hostile, name: &str) -> Result<()> {
    let zero = format!("carillon_{name}_total{{port=\"client\"}} 0\n");
    let is_zero = async || {
        let (_, page) = http_get(&client.addresses.http, "/metrics", LIMIT).await?;
        anyhow::Ok(page.contains(&zero))
    };
    let wait = async {
        while is_zero().await? {
            sleep(VISIT_PAUSE).await;
        }
        Ok(())
    };
    timeout(LIMIT, wait).await.context(name.to_owned())?
}

#[tokio::test(flavor = "multi_thread")]
async fn pings_are_slowed_and_others_of_same_address_connect() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let config = "\n[search]\n[clients]\nhello_timeout = \"60s\"\nload_shedding_delay = \"0s\"\n";
    let (cluster, secured, _) = start(config).await?;
    let addresses = cluster.node(1).addresses();
    timeout(LIMIT, visit(addresses, &secured)).await??;
    let client = Hostile::new(addresses, &secured, None)?;
    // After a burst of 40,000 frames, the node reads 4,000 each second.
    let pings = frame(PING, 0, 0, &[0; 8]).repeat(30_000);
    let began = Instant::now();
    // Both ports share that limit, which the pings of one connection do not reach.
    let ports = [&addresses.client, &addresses.web];
    let ping = async |index: usize| {
        let (mut reader, mut writer) = tokio::io::split(open_at(&client, ports[index]).await?);
        let write = async { writer.write_all(&pings).await.and(writer.flush().await) };
        let mut answers = vec![0; pings.len()];
        tokio::try_join!(write, reader.read_exact(&mut answers))?;
        anyhow::Ok(began.elapsed())
    };
    let pinged = timeout(LIMIT, try_join_all((0..2).map(ping)));
    let (times, visited) = tokio::join!(pinged, async {
        sleep(Duration::from_secs(2)).await;
        timeout(LIMIT, visit(addresses, &secured)).await
    });
    visited??;
    assert!(times??.into_iter().max() >= Some(Duration::from_secs(4)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn web_requests_outside_of_api_are_slowed_despite_token() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (cluster, secured, _) = start("\n[clients]\nload_shedding_delay = \"0s\"\n").await?;
    let addresses = cluster.node(1).addresses();
    // After a burst, the node answers 440 requests each second, or reads 1 MB.
    let take = async |user, requests: usize, padding_bytes: usize| {
        let client = Hostile::new(addresses, &secured, Some(user))?;
        let token = client.authorization.as_deref().unwrap_or_default();
        let head = format!("GET /healthz HTTP/1.1\r\nHost: n\r\nAuthorization: {token}\r\n");
        let request = format!("{head}Padding: {}\r\n\r\n", "x".repeat(padding_bytes));
        let all = request.repeat(requests) + &head + "Connection: close\r\n\r\n";
        let (mut reader, mut writer) =
            tokio::io::split(client.tls(&addresses.web, "http/1.1").await?);
        let (began, mut answers) = (Instant::now(), String::new());
        let write = async {
            writer
                .write_all(all.as_bytes())
                .await
                .and(writer.flush().await)
        };
        let (written, _) = tokio::join!(write, reader.read_to_string(&mut answers));
        written?;
        assert_eq!(answers.matches("HTTP/1.1 200").count(), requests + 1);
        anyhow::Ok(began.elapsed())
    };
    let both = async { tokio::try_join!(take("many", 6_000, 0), take("large", 700, 20_000)) };
    let (many, large) = timeout(LIMIT, both).await??;
    assert!(
        many.min(large) >= Duration::from_secs(3),
        "{many:?}, {large:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn user_who_reads_no_rejections_loses_connection() -> Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let config = "\n[clients]\nwork_ms_per_s = 0\nuser_bytes_max = 67108864\n\
                  load_shedding_delay = \"0s\"\n";
    let (cluster, secured, api_key) = start(config).await?;
    let addresses = cluster.node(1).addresses();
    populate(connect(addresses, &secured, &api_key).await?, 0).await?;
    let client = Hostile::new(addresses, &secured, Some(LONG_MESSAGES))?;
    let conversation = rpc::direct_id(LONG_MESSAGES, "ann");
    let request = framed(&rpc::list_request(&conversation, None));
    let mut connections = Vec::new();
    // Pages fill the sockets.
    for _ in 0..4 {
        let mut connection = open(&client).await?;
        for stream in (1..24).step_by(2) {
            let headers = headers(&client, stream, "/carillon.v1.Chat/ListMessages", 0);
            let call = [headers, frame(DATA, END_STREAM, stream, &request)];
            connection.write_all(&call.concat()).await?;
        }
        connection.flush().await?;
        connections.push(connection);
    }
    // The node writes the errors until a socket is full, and then rejects streams beyond its limit.
    let reject = async {
        for stream in (25..).step_by(2) {
            for connection in &mut connections {
                let call = headers(&client, stream, UNKNOWN_CALL, END_STREAM);
                // The node may have closed the connection.
                let _ = connection.write_all(&call).await;
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        closed = counted(&client, "connections_idle_closed") => closed,
        () = reject => unreachable!("stream ids do not end"),
    }
}
