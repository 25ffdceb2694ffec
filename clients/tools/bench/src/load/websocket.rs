//! The client's side of a WebSocket (RFC 6455), as far as the load generator needs it.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::load::dialer::Socket;

pub const TEXT: u8 = 0x1;
pub const BINARY: u8 = 0x2;
pub const CLOSE: u8 = 0x8;
pub const PING: u8 = 0x9;
pub const PONG: u8 = 0xa;
/// The flag of a message's last fragment, and that of a masked payload.
const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;
/// Maximum size of the response to the upgrade, and of a message, in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 10;
const MESSAGE_BYTES_MAX: u64 = 8 << 20;

/// Upgrades a socket. Returns the data that has followed the response.
pub async fn upgrade(
    socket: &mut Socket,
    address: &str,
    subprotocol: &str,
    authorization: Option<&str>,
) -> Result<BytesMut, String> {
    let authorization = authorization.map(|value| format!("authorization: {value}\r\n"));
    let request = format!(
        "GET /carillon.v1.Chat/Connect HTTP/1.1\r\nhost: {address}\r\nconnection: Upgrade\r\n\
         upgrade: websocket\r\nsec-websocket-version: 13\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
         sec-websocket-protocol: {subprotocol}\r\n{}\r\n",
        authorization.unwrap_or_default()
    );
    let failed = |error: std::io::Error| format!("the upgrade failed: {error}");
    socket.write_all(request.as_bytes()).await.map_err(failed)?;
    socket.flush().await.map_err(failed)?;

    let mut received = BytesMut::with_capacity(1 << 10);
    loop {
        if let Some(end) = received.windows(4).position(|four| four == b"\r\n\r\n") {
            let response = received.split_to(end + 4);
            if response.starts_with(b"HTTP/1.1 101") {
                return Ok(received);
            }
            let response = String::from_utf8_lossy(&response);
            let status = response.lines().next().unwrap_or_default();
            return Err(format!("the upgrade was rejected: {status}"));
        }
        let bytes = socket.read_buf(&mut received).await.map_err(failed)?;
        if bytes == 0 || received.len() > RESPONSE_BYTES_MAX {
            return Err(format!(
                "{address} does not answer an upgrade to a WebSocket"
            ));
        }
    }
}

/// Appends a message. Its mask is zero, so the payload stays as it is.
pub fn write(out: &mut BytesMut, opcode: u8, payload: &[u8]) {
    out.put_u8(FINAL | opcode);
    match u16::try_from(payload.len()) {
        Ok(length @ ..126) => out.put_u8(MASKED | length as u8),
        Ok(length) => {
            out.put_u8(MASKED | 126);
            out.put_u16(length);
        }
        Err(_) => {
            out.put_u8(MASKED | 127);
            out.put_u64(payload.len() as u64);
        }
    }
    out.put_u32(0);
    out.put_slice(payload);
}

/// Takes the next message, as its opcode and payload. Returns `None` if more data is needed.
pub fn read(received: &mut BytesMut) -> Result<Option<(u8, Bytes)>, String> {
    let [first, short, rest @ ..] = &received[..] else {
        return Ok(None);
    };
    let (first, short) = (*first, *short);
    if first & FINAL == 0 || short & MASKED != 0 {
        return Err("the server sent a fragmented or masked message".to_owned());
    }

    // The length 126 or 127 means that the real length follows in 2 or 8 bytes.
    let (header_bytes, length) = match short {
        126 => (
            4,
            rest.first_chunk::<2>()
                .map(|two| u64::from(u16::from_be_bytes(*two))),
        ),
        127 => (
            10,
            rest.first_chunk::<8>()
                .map(|eight| u64::from_be_bytes(*eight)),
        ),
        _ => (2, Some(u64::from(short))),
    };
    let length = match length {
        Some(length) if length > MESSAGE_BYTES_MAX => {
            return Err(format!("the server sent a message of {length} bytes"));
        }
        Some(length) if received.len() >= header_bytes + length as usize => length as usize,
        _ => return Ok(None),
    };

    received.advance(header_bytes);
    Ok(Some((first & !FINAL, received.split_to(length).freeze())))
}
