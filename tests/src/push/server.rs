//! The HTTP/2 server of a fake provider.

use std::future::poll_fn;
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Request, Response, header};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::{Answer, Provider, Shared, rules};

/// Returns an acceptor for `127.0.0.1`, and its certificate, which is its own CA.
pub(super) fn acceptor() -> Result<(TlsAcceptor, String)> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()])?;
    let certificate = params.self_signed(&key)?;
    let der = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], der)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok((TlsAcceptor::from(Arc::new(config)), certificate.pem()))
}

/// Serves connections until it is cancelled. Their errors are ignored, because tests kill nodes.
pub(super) async fn serve(
    provider: Provider,
    listener: TcpListener,
    tls: TlsAcceptor,
    state: Shared,
) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(connection(provider, stream, tls.clone(), state.clone()));
    }
}

async fn connection(
    provider: Provider,
    stream: TcpStream,
    tls: TlsAcceptor,
    state: Shared,
) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut connection = h2::server::handshake(tls.accept(stream).await?).await?;
    while let Some(accepted) = connection.accept().await {
        let (request, respond) = accepted?;
        tokio::spawn(exchange(provider, request, respond, state.clone()));
    }
    Ok(())
}

async fn exchange(
    provider: Provider,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    state: Shared,
) -> Result<()> {
    let (head, mut stream) = request.into_parts();
    let mut body = Vec::new();
    while let Some(chunk) = stream.data().await {
        let chunk = chunk?;
        stream.flow_control().release_capacity(chunk.len())?;
        body.extend_from_slice(&chunk);
    }
    let request = Request::from_parts(head, Bytes::from(body));
    let (answer, reply) = rules::handle(&mut state.lock(), provider, &request);
    let mut response = Response::builder().status(reply.status);
    match answer {
        Answer::Delay(delay) => tokio::time::sleep(delay).await,
        Answer::Hang => {
            poll_fn(|context| respond.poll_reset(context)).await?;
            return Ok(());
        }
        Answer::RetryAfter(_, seconds) => response = response.header(header::RETRY_AFTER, seconds),
        _ => {}
    }
    let mut sending = respond.send_response(response.body(())?, reply.body.is_empty())?;
    if !reply.body.is_empty() {
        sending.send_data(reply.body.into(), true)?;
    }
    Ok(())
}
