use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use rcgen::ExtendedKeyUsagePurpose;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::testing::{CertificateAuthority, IssuedCertificate};

const NODE: &str = "carillon://demo/node/n1";

fn write(folder: &Path, ca: &CertificateAuthority, own: &IssuedCertificate) -> TlsFiles {
    let file = |name: &str, text: &str| {
        let path = folder.join(name);
        fs::write(&path, text).expect("written");
        path
    };
    TlsFiles {
        ca: file("ca.pem", &ca.pem),
        own: CertificateFiles {
            certificate: file("own.pem", &own.pem),
            key: file("own.key", &own.key_pem),
        },
        clients: None,
    }
}

/// Creates files with a certificate for `uri`, which may belong to a node or not.
fn party(ca: &CertificateAuthority, uri: &str, host: &str) -> (tempfile::TempDir, TlsFiles) {
    let folder = tempfile::tempdir().expect("a folder");
    let files = write(folder.path(), ca, &ca.issue(&[uri], &[host]));
    (folder, files)
}

fn node(ca: &CertificateAuthority) -> Arc<Tls> {
    let (_folder, files) = party(ca, NODE, "127.0.0.1");
    Arc::new(Tls::load("demo", files).expect("usable"))
}

/// Connects to a port with the given client configuration, and returns the identity that the port
/// sees.
async fn meet(
    server: &Arc<Tls>,
    policy: ClientCertPolicy,
    connector: Arc<ClientConfig>,
) -> std::io::Result<Option<Identity>> {
    meet_at("127.0.0.1", server, policy, connector).await
}

/// Like [`meet`], for a client that knows the server by `host`.
async fn meet_at(
    host: &'static str,
    server: &Arc<Tls>,
    policy: ClientCertPolicy,
    connector: Arc<ClientConfig>,
) -> std::io::Result<Option<Identity>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let client = tokio::spawn(async move {
        let stream = TcpStream::connect(address).await?;
        let name = rustls::pki_types::ServerName::try_from(host).expect("a name");
        let connector = tokio_rustls::TlsConnector::from(connector);
        let mut stream = connector.connect(name, stream).await?;
        stream.write_all(b"hello").await?;
        stream.flush().await?;
        let mut answer = [0; 2];
        stream.read_exact(&mut answer).await?;
        std::io::Result::Ok(answer)
    });
    let (stream, _) = listener.accept().await?;
    let owner = Arc::new(OnceLock::new());
    let mut stream = Transport::accepted(stream, server.clone(), policy, owner.clone());
    let served = async {
        let mut said = [0; 5];
        stream.read_exact(&mut said).await?;
        assert_eq!(&said, b"hello");
        stream.write_all(b"ok").await?;
        stream.flush().await
    };
    let served = served.await;
    drop(stream);
    let answered = client.await.expect("no panic");
    served?;
    assert_eq!(&answered?, b"ok");
    Ok(owner.get().cloned())
}

fn with_certificate(ca: &CertificateAuthority, own: &IssuedCertificate) -> Arc<ClientConfig> {
    client_config(ca, Some(own))
}

fn client_config(ca: &CertificateAuthority, own: Option<&IssuedCertificate>) -> Arc<ClientConfig> {
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    let mut roots = rustls::RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(ca.pem.as_bytes()).expect("PEM");
    roots.add(ca).expect("a root");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots);
    Arc::new(match own {
        None => builder.with_no_client_auth(),
        Some(own) => {
            let key = PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes()).expect("a key");
            let chain = vec![own.certificate.clone()];
            builder.with_client_auth_cert(chain, key).expect("usable")
        }
    })
}

#[tokio::test]
async fn each_port_admits_only_its_roles() {
    let ca = CertificateAuthority::new();
    let server = node(&ca);
    let owned = |uri: &str| with_certificate(&ca, &ca.issue(&[uri], &["x"]));
    for (uri, nodes, operators, clients) in [
        ("carillon://demo/node/n2", true, false, true),
        ("carillon://demo/admin/olga", false, true, true),
        ("carillon://demo/viewer/vera", false, true, true),
        ("carillon://other/node/n2", false, false, false),
        ("carillon://other/admin/olga", false, false, false),
        ("https://example.org", false, false, false),
    ] {
        for (policy, expected) in [
            (ClientCertPolicy::Nodes, nodes),
            (ClientCertPolicy::Operators, operators),
            (ClientCertPolicy::Clients, clients),
        ] {
            let met = meet(&server, policy, owned(uri)).await;
            assert_eq!(met.is_ok(), expected, "{uri} at {policy:?}: {met:?}");
            if let Ok(owner) = met {
                assert_eq!(owner.expect("known").to_string(), uri);
            }
        }
    }
}

#[tokio::test]
async fn client_port_accepts_connection_without_certificate() {
    let ca = CertificateAuthority::new();
    let server = node(&ca);
    let bare = client_config(&ca, None);
    let met = meet(&server, ClientCertPolicy::Clients, bare.clone())
        .await
        .expect("admitted");
    assert_eq!(met, None);
    for policy in [ClientCertPolicy::Nodes, ClientCertPolicy::Operators] {
        meet(&server, policy, bare.clone())
            .await
            .expect_err("needs a certificate");
    }
}

#[tokio::test]
async fn clients_see_the_public_certificate_unless_they_ask_for_an_internal_name() {
    use ClientCertPolicy::{Clients, Operators, Pages, Web};
    let (ca, public_ca) = (CertificateAuthority::new(), CertificateAuthority::new());
    let (internal, both) = ("chat-client.prod.svc", "chat-0.example.com");
    let folder = tempfile::tempdir().expect("a folder");
    let own = ca.issue(&[NODE], &[internal, both, "localhost", "127.0.0.1"]);
    let mut files = write(folder.path(), &ca, &own);
    let public = public_ca.issue(&[], &["*.example.com", "127.0.0.1"]);
    let public_folder = tempfile::tempdir().expect("a folder");
    files.clients = Some(write(public_folder.path(), &public_ca, &public).own);
    let server = Arc::new(Tls::load("demo", files).expect("usable"));
    for (host, trusted) in [
        (internal, &ca),
        ("localhost", &ca),
        ("api.example.com", &public_ca),
        (both, &public_ca),
        // A client sends no name for an address.
        ("127.0.0.1", &public_ca),
    ] {
        for policy in [Clients, Pages, Web] {
            let met = meet_at(host, &server, policy, client_config(trusted, None)).await;
            assert!(met.is_ok(), "{host} at {policy:?}: {met:?}");
        }
    }
    let admin = with_certificate(&ca, &ca.issue(&["carillon://demo/admin/olga"], &["x"]));
    let met = meet_at(both, &server, Operators, admin).await;
    met.expect("operators see the node's own certificate");
}

#[tokio::test]
async fn foreign_expired_or_misused_certificates_are_rejected() {
    let ca = CertificateAuthority::new();
    let server = node(&ca);
    let other = CertificateAuthority::new();
    let wrong_ca = other.issue(&["carillon://demo/node/n2"], &["x"]);
    let expired = ca.issue_with(&["carillon://demo/node/n2"], &["x"], |params| {
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
    });
    let later = ca.issue_with(&["carillon://demo/node/n2"], &["x"], |params| {
        params.not_before = rcgen::date_time_ymd(2190, 1, 1);
        params.not_after = rcgen::date_time_ymd(2191, 1, 1);
    });
    let serves = ca.issue_with(&["carillon://demo/node/n2"], &["x"], |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    for (what, issued) in [
        ("wrong CA", wrong_ca),
        ("expired", expired),
        ("not yet valid", later),
        ("for servers only", serves),
    ] {
        for policy in [ClientCertPolicy::Nodes, ClientCertPolicy::Clients] {
            let met = meet(&server, policy, with_certificate(&ca, &issued)).await;
            met.expect_err(what);
        }
    }
}

/// Connects a node to a server whose certificate has the given URI and host.
async fn dialled(ca: &CertificateAuthority, uri: &str, host: &str) -> std::io::Result<()> {
    let own = ca.issue(&[uri], &[host]);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let mut roots = rustls::RootCertStore::empty();
    {
        use rustls::pki_types::CertificateDer;
        use rustls::pki_types::pem::PemObject as _;
        let ca = CertificateDer::from_pem_slice(ca.pem.as_bytes()).expect("PEM");
        roots.add(ca).expect("a root");
    }
    let key = {
        use rustls::pki_types::PrivateKeyDer;
        use rustls::pki_types::pem::PemObject as _;
        PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes()).expect("a key")
    };
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![own.certificate.clone()], key)
        .expect("usable");
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let accepting = tokio::spawn(async move {
        let (stream, _) = listener.accept().await?;
        acceptor.accept(stream).await.map(drop)
    });
    let stream = TcpStream::connect(&address).await.expect("connected");
    let met = node(ca).dial(stream, &address).await.map(drop);
    let _ = accepting.await.expect("no panic");
    met
}

#[tokio::test]
async fn node_connects_only_to_nodes_of_its_cluster() {
    let ca = CertificateAuthority::new();
    dialled(&ca, "carillon://demo/node/n2", "127.0.0.1")
        .await
        .expect("a node");
    for (uri, host) in [
        ("carillon://demo/admin/olga", "127.0.0.1"),
        ("carillon://other/node/n2", "127.0.0.1"),
        ("https://example.org", "127.0.0.1"),
        ("carillon://demo/node/n2", "127.0.0.2"),
        ("carillon://demo/node/n2", "localhost"),
    ] {
        dialled(&ca, uri, host).await.expect_err(uri);
    }
}

#[tokio::test]
async fn certificates_can_be_rotated_without_restart() {
    let (old, new) = (CertificateAuthority::new(), CertificateAuthority::new());
    let folder = tempfile::tempdir().expect("a folder");
    let own = old.issue(&[NODE], &["127.0.0.1"]);
    let files = write(folder.path(), &old, &own);
    let server = Arc::new(Tls::load("demo", files.clone()).expect("usable"));
    let issue = |ca: &CertificateAuthority| ca.issue(&["carillon://demo/node/n2"], &["x"]);
    let (by_old, by_new) = (issue(&old), issue(&new));
    assert!(!server.reload().expect("read"), "nothing has changed");
    // The private key must match the certificate.
    fs::write(&files.own.key, &by_old.key_pem).expect("written");
    server.reload().expect_err("the key does not fit");
    meet(
        &server,
        ClientCertPolicy::Nodes,
        with_certificate(&old, &by_old),
    )
    .await
    .expect("as before");
    fs::write(&files.own.key, &own.key_pem).expect("written");
    // During a CA rotation both CAs are trusted, and afterwards only the new one.
    fs::write(&files.ca, format!("{}{}", old.pem, new.pem)).expect("written");
    assert!(server.reload().expect("read"));
    for issued in [&by_old, &by_new] {
        meet(
            &server,
            ClientCertPolicy::Nodes,
            with_certificate(&old, issued),
        )
        .await
        .expect("trusted");
    }
    let own = new.issue(&[NODE], &["127.0.0.1"]);
    write(folder.path(), &new, &own);
    assert!(server.reload().expect("read"));
    meet(
        &server,
        ClientCertPolicy::Nodes,
        with_certificate(&new, &by_new),
    )
    .await
    .expect("trusted");
    let met = meet(
        &server,
        ClientCertPolicy::Nodes,
        with_certificate(&new, &by_old),
    )
    .await;
    met.expect_err("the old CA is no longer trusted");
}

#[test]
fn invalid_tls_files_are_rejected_with_reason() {
    let ca = CertificateAuthority::new();
    for (uri, says) in [
        (
            "carillon://demo/admin/olga",
            "carillon://demo/node/NAME is needed",
        ),
        (
            "carillon://other/node/n1",
            "carillon://demo/node/NAME is needed",
        ),
        ("https://example.org", "names no owner"),
    ] {
        let (_folder, files) = party(&ca, uri, "x");
        let error = Tls::load("demo", files)
            .err()
            .expect("rejected")
            .to_string();
        assert!(error.contains(says) && error.contains("own.pem"), "{error}");
    }
    let (_folder, files) = party(&ca, NODE, "x");
    fs::write(&files.ca, "").expect("written");
    let error = Tls::load("demo", files.clone())
        .err()
        .expect("rejected")
        .to_string();
    assert!(
        error.contains("ca.pem: the file has no certificate"),
        "{error}"
    );
    fs::remove_file(&files.ca).expect("removed");
    let error = Tls::load("demo", files)
        .err()
        .expect("rejected")
        .to_string();
    assert!(error.contains("cannot be read"), "{error}");
}

#[tokio::test]
async fn certificates_are_checked_against_the_given_clock() {
    let ca = CertificateAuthority::new();
    let expired = ca.issue_with(&["carillon://demo/node/n2"], &["x"], |params| {
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    });
    let in_2000 = || UNIX_EPOCH + Duration::from_secs(960_000_000);
    let (_folder, files) = party(&ca, NODE, "127.0.0.1");
    let earlier = Arc::new(Tls::with_clock("demo", files, in_2000).expect("usable"));
    for (server, is_valid) in [(earlier, true), (node(&ca), false)] {
        let client = with_certificate(&ca, &expired);
        let met = meet(&server, ClientCertPolicy::Nodes, client).await;
        assert_eq!(met.is_ok(), is_valid, "{met:?}");
    }
}

#[tokio::test]
async fn files_that_cannot_work_do_not_replace_working_ones() {
    let (ca, foreign) = (CertificateAuthority::new(), CertificateAuthority::new());
    let (folder, files) = party(&ca, NODE, "127.0.0.1");
    let server = Tls::load("demo", files).expect("usable");
    let server = Arc::new(server.reached_at("127.0.0.1:7500"));
    let issue =
        |change: fn(&mut rcgen::CertificateParams)| ca.issue_with(&[NODE], &["127.0.0.1"], change);
    let peer = ca.issue(&["carillon://demo/node/n2"], &["x"]);
    for (said, trusted, own) in [
        (
            "expired at 2001",
            &ca,
            issue(|it| it.not_after = rcgen::date_time_ymd(2001, 1, 1)),
        ),
        (
            "not valid before",
            &ca,
            issue(|it| it.not_before = rcgen::date_time_ymd(2190, 1, 1)),
        ),
        (
            "serverAuth",
            &ca,
            issue(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
        ),
        (
            "reject",
            &ca,
            issue(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
        ),
        ("reject", &ca, foreign.issue(&[NODE], &["127.0.0.1"])),
        ("reject", &foreign, issue(|_| {})),
        ("lacks 127.0.0.1", &ca, ca.issue(&[NODE], &["elsewhere"])),
    ] {
        write(folder.path(), trusted, &own);
        let error = server.reload().expect_err(said).to_string();
        assert!(error.contains(said), "{said}: {error}");
        let met = meet(
            &server,
            ClientCertPolicy::Nodes,
            with_certificate(&ca, &peer),
        );
        met.await.expect(said);
    }
}

#[tokio::test]
async fn serving_certificate_is_adopted_only_while_valid_and_delays_no_other() {
    use std::sync::atomic::{AtomicU64, Ordering};
    const YEAR_S: u64 = 365 * 86_400;
    // The year 2020.
    static NOW_S: AtomicU64 = AtomicU64::new(50 * YEAR_S);
    let now = || UNIX_EPOCH + Duration::from_secs(NOW_S.load(Ordering::Relaxed));

    let (ca, public) = (CertificateAuthority::new(), CertificateAuthority::new());
    let (folder, mut files) = party(&ca, NODE, "node");
    let (certificate, key) = (
        folder.path().join("public.pem"),
        folder.path().join("public.key"),
    );
    let serve = |from, until| {
        let issued = public.issue_with(&[], &["127.0.0.1"], |params| {
            params.not_before = rcgen::date_time_ymd(from, 1, 1);
            params.not_after = rcgen::date_time_ymd(until, 1, 1);
        });
        fs::write(&certificate, issued.pem).expect("written");
        fs::write(&key, issued.key_pem).expect("written");
        rcgen::date_time_ymd(until, 1, 1).unix_timestamp()
    };
    serve(2000, 2200);
    files.clients = Some(CertificateFiles {
        certificate: certificate.clone(),
        key: key.clone(),
    });
    let server = Arc::new(Tls::with_clock("demo", files, now).expect("usable"));

    // The node's own certificate is renewed meanwhile.
    serve(2000, 2001);
    let end = rcgen::date_time_ymd(2150, 1, 1);
    write(
        folder.path(),
        &ca,
        &ca.issue_with(&[NODE], &["node"], |params| params.not_after = end),
    );
    server.reload().expect_err("expired");
    assert_eq!(server.expires_at_s(), end.unix_timestamp());
    let met = meet(
        &server,
        ClientCertPolicy::Clients,
        client_config(&public, None),
    );
    met.await.expect("the previous certificate");

    let until_s = serve(2022, 2100);
    server.reload().expect_err("not valid yet");
    NOW_S.fetch_add(5 * YEAR_S, Ordering::Relaxed);
    assert!(server.reload().expect("valid now"));
    assert_eq!(server.expires_at_s(), until_s);
}
