//! Creates CAs and issues certificates for nodes and the operator. Pure except for random keys.
//! [`crate::secrets`] stores the results.
//!
//! A URI in the certificate identifies the subject: `carillon://CLUSTER/node/NAME` for nodes,
//! `carillon://CLUSTER/admin/NAME` for administrators.
//!
//! An *own* CA is one that the operator has created; a *provided* one comes from the user's Secret.
//!
//! Invariants:
//! * A leaf certificate does not expire after its CA.
//! * A leaf certificate is replaced only in these cases: less than a third of its lifetime remains,
//!   its CA has changed, or its names have changed.

use rand::distr::{Alphanumeric, SampleString as _};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use time::OffsetDateTime;
use x509_parser::pem::Pem;
use x509_parser::prelude::{GeneralName, ParsedExtension};

use crate::rotation::CaId;

/// Lifetimes of CAs and of leaf certificates.
const CA_LIFETIME_S: i64 = 10 * 365 * 86_400;
/// Remaining lifetime at which an own CA is replaced. This is long before the CA would shorten the
/// lifetime of leaf certificates, and leaves time for a delayed rotation.
pub const CA_RENEWAL_S: i64 = 365 * 86_400;
const LEAF_S: i64 = 90 * 86_400;
/// Certificates are valid from this time before now, because other clocks may lag.
const BACKDATED_S: i64 = 3_600;
/// A leaf certificate is renewed when less than one part in this many of its lifetime remains.
const RENEWAL_PARTS: i64 = 3;
/// This many letters and digits have 256 random bits.
const SESSION_KEY_CHARS: usize = 43;

/// A certificate and its key in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    pub certificate: String,
    pub key: String,
}

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// `carillon://…`
    pub uri: String,
    /// Host names and IP addresses.
    pub hosts: Vec<String>,
}

/// Validity of a certificate in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub from_s: i64,
    pub until_s: i64,
}

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot issue a certificate: {0}")]
    Make(#[from] rcgen::Error),
    #[error("invalid certificate: {0}")]
    Read(String),
}

pub fn node_uri(cluster: &str, member: &str) -> String {
    format!("carillon://{cluster}/node/{member}")
}

pub fn admin_uri(cluster: &str, name: &str) -> String {
    format!("carillon://{cluster}/admin/{name}")
}

/// Creates an own CA for a cluster.
pub fn create_ca(cluster: &str, now_s: i64) -> Result<IssuedCertificate, TlsError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = named(&format!("Carillon CA of {cluster}"));
    // The CA signs only leaf certificates, and no further CA.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = to_time(now_s - BACKDATED_S);
    params.not_after = to_time(now_s + CA_LIFETIME_S);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.self_signed(&key)?;
    Ok(IssuedCertificate {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

/// Creates a key for Web Push: P-256, as PKCS#8 in PEM.
pub fn create_vapid_key() -> Result<String, TlsError> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

/// Creates a key that signs the sessions of the console.
pub fn create_session_key() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), SESSION_KEY_CHARS)
}

/// Issues a certificate for both sides of a connection.
pub fn issue(
    ca: &IssuedCertificate,
    subject: &Subject,
    now_s: i64,
) -> Result<IssuedCertificate, TlsError> {
    let ca_expires_s = validity(&ca.certificate)?.until_s;
    let mut params = CertificateParams::new(subject.hosts.clone())?;
    let uri = subject.uri.as_str().try_into()?;
    params.subject_alt_names.push(SanType::URI(uri));
    params.distinguished_name = named("Carillon");
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    // `signed_by` needs it: the CAs of one cluster all have the same name.
    params.use_authority_key_identifier_extension = true;
    params.not_before = to_time(now_s - BACKDATED_S);
    params.not_after = to_time((now_s + LEAF_S).min(ca_expires_s));
    let issuer_key = KeyPair::from_pem(&ca.key)?;
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate, issuer_key)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.signed_by(&key, &issuer)?;
    Ok(IssuedCertificate {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

fn named(name: &str) -> DistinguishedName {
    let mut all = DistinguishedName::new();
    all.push(DnType::CommonName, name);
    all
}

fn to_time(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

fn first_pem(certificate: &str) -> Result<Pem, TlsError> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes())
        .map_err(|error| TlsError::Read(error.to_string()))?;
    Ok(pem)
}

/// Splits a PEM text into its certificates.
pub fn blocks(text: &str) -> Vec<String> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let mut all = Vec::new();
    let mut rest = text;
    while let Some(begin) = rest.find(BEGIN) {
        let Some(length) = rest[begin..].find(END) else {
            break;
        };
        let (block, after) = rest[begin..].split_at(length + END.len());
        all.push(format!("{block}\n"));
        rest = after;
    }
    all
}

/// Returns the ID of the first certificate of a PEM text.
pub fn id(certificate: &str) -> Result<CaId, TlsError> {
    Ok(CaId(crate::build::hash(&first_pem(certificate)?.contents)))
}

pub fn validity(certificate: &str) -> Result<Validity, TlsError> {
    let pem = first_pem(certificate)?;
    let parsed = pem
        .parse_x509()
        .map_err(|error| TlsError::Read(error.to_string()))?;
    Ok(Validity {
        from_s: parsed.validity().not_before.timestamp(),
        until_s: parsed.validity().not_after.timestamp(),
    })
}

/// Checks that a node can load a certificate chain with this key. The error quotes neither.
pub fn check_key(chain: &str, key: &str) -> Result<(), TlsError> {
    let invalid = |problem: &str| TlsError::Read(problem.to_owned());
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or_else(|| invalid("it is not in PEM"))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes());
    let key = key.map_err(|_| invalid("its key is not in PEM"))?;
    CertifiedKey::from_der(chain, key, &default_provider())
        .map(drop)
        .map_err(|error| invalid(&format!("its key does not fit ({error})")))
}

/// Whether a certificate must be replaced. This includes an unreadable one.
pub fn is_due(certificate: &str, ca: &str, subject: &Subject, now_s: i64) -> bool {
    is_current(certificate, ca, subject, now_s) != Some(true)
}

/// Whether a certificate can stay. Returns `None` if it or the CA is unreadable.
fn is_current(certificate: &str, ca: &str, subject: &Subject, now_s: i64) -> Option<bool> {
    let pem = first_pem(certificate).ok()?;
    let leaf = pem.parse_x509().ok()?;
    let ca = first_pem(ca).ok()?;
    let ca = ca.parse_x509().ok()?;
    let from_s = leaf.validity().not_before.timestamp();
    let until_s = leaf.validity().not_after.timestamp();
    // This uses the certificate's own lifetime, not `LEAF_S`. Otherwise one that its CA has cut
    // short could be due from the start.
    let fresh = until_s - now_s > (until_s - from_s) / RENEWAL_PARTS;
    let signed = leaf.issuer() == ca.subject() && signed_by(&leaf, &ca);
    Some(fresh && signed && names(&leaf) == wanted_names(subject))
}

/// Compares the key identifiers, which derive from the CA's public key. A check of the signature
/// would need another cryptographic library.
/// This only decides on a renewal, and grants no trust.
fn signed_by(
    leaf: &x509_parser::certificate::X509Certificate<'_>,
    ca: &x509_parser::certificate::X509Certificate<'_>,
) -> bool {
    let of_leaf =
        leaf.extensions()
            .iter()
            .find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    id.key_identifier.as_ref().map(|id| id.0)
                }
                _ => None,
            });
    let of_ca = ca
        .extensions()
        .iter()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        });
    // A provided CA may have no key identifier. Then the matching name must suffice.
    of_ca.is_none() || of_leaf == of_ca
}

/// The sorted alternative names of a certificate. IPv6 addresses are skipped: no subject has one.
fn names(leaf: &x509_parser::certificate::X509Certificate<'_>) -> Vec<String> {
    let mut all = Vec::new();
    if let Ok(Some(names)) = leaf.subject_alternative_name() {
        for name in &names.value.general_names {
            match name {
                GeneralName::DNSName(name) | GeneralName::URI(name) => {
                    all.push((*name).to_owned());
                }
                GeneralName::IPAddress(bytes) => {
                    if let Ok(four) = <[u8; 4]>::try_from(*bytes) {
                        all.push(std::net::IpAddr::from(four).to_string());
                    }
                }
                _ => {}
            }
        }
    }
    all.sort();
    all
}

fn wanted_names(subject: &Subject) -> Vec<String> {
    let mut all = subject.hosts.clone();
    all.push(subject.uri.clone());
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: i64 = 1_800_000_000;

    fn subject() -> Subject {
        Subject {
            uri: node_uri("prod.chat", "chat-0"),
            hosts: vec!["chat-0.prod.svc".to_owned(), "127.0.0.1".to_owned()],
        }
    }

    fn due(
        leaf: &IssuedCertificate,
        ca: &IssuedCertificate,
        subject: &Subject,
        now_s: i64,
    ) -> bool {
        is_due(&leaf.certificate, &ca.certificate, subject, now_s)
    }

    #[test]
    fn leaf_certificate_is_renewed_when_a_third_of_its_lifetime_remains() {
        let ca = create_ca("prod.chat", NOW_S).expect("creates a CA");
        let leaf = issue(&ca, &subject(), NOW_S).expect("issues a certificate");
        assert!(!due(&leaf, &ca, &subject(), NOW_S));
        assert!(!due(&leaf, &ca, &subject(), NOW_S + LEAF_S / 2));
        assert!(due(&leaf, &ca, &subject(), NOW_S + LEAF_S * 7 / 10));
        assert!(due(&leaf, &ca, &subject(), NOW_S + 2 * LEAF_S));
    }

    #[test]
    fn leaf_certificate_is_replaced_when_ca_or_subject_changes() {
        let ca = create_ca("prod.chat", NOW_S).expect("creates a CA");
        // The subjects are equal. Only the key differs.
        let other = create_ca("prod.chat", NOW_S).expect("creates a CA");
        let leaf = issue(&ca, &subject(), NOW_S).expect("issues a certificate");
        assert!(due(&leaf, &other, &subject(), NOW_S));
        let mut moved = subject();
        moved.hosts.push("chat-client.prod.svc".to_owned());
        assert!(due(&leaf, &ca, &moved, NOW_S));
        let mut renamed = subject();
        renamed.uri = node_uri("prod.chat", "chat-1");
        assert!(due(&leaf, &ca, &renamed, NOW_S));
        let broken = IssuedCertificate {
            certificate: "invalid".to_owned(),
            key: String::new(),
        };
        assert!(due(&broken, &ca, &subject(), NOW_S));
    }

    #[test]
    fn leaf_certificate_does_not_expire_after_its_ca() {
        let ca = create_ca("prod.chat", NOW_S).expect("creates a CA");
        let late_s = NOW_S + CA_LIFETIME_S - 86_400;
        let leaf = issue(&ca, &subject(), late_s).expect("issues a certificate");
        let until_s = validity(&leaf.certificate)
            .expect("valid certificate")
            .until_s;
        assert_eq!(until_s, NOW_S + CA_LIFETIME_S);
    }
}
