//! The CAs of a cluster, as stored in the Secret `NAME-ca`. Pure.
//!
//! A *rotation* replaces the CA in three steps. `begin` adds the next CA to the bundle, `switch`
//! lets it issue, and `finish` drops the old one. The caller waits for all members between these
//! steps. A CA's *revision* names the request that it was made for; a new one in the spec starts a
//! rotation.
//!
//! This module owns the keys and annotations of that Secret. `tls.crt` and `tls.key` are the
//! issuing CA, `next.crt` and `next.key` the next one, and `ca.crt` is the trust bundle for all
//! members and clients. [`crate::rotation`] derives the next step from them.
//!
//! Invariants: the bundle contains the issuing CA and the next one. Each certificate is in the
//! bundle once.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use crate::rotation::{CaId, CaIdentity, CaRevision, RotationState};
use crate::tls::{self, IssuedCertificate, TlsError};

pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
/// The trust bundle.
pub const BUNDLE: &str = "ca.crt";
const NEXT_CERTIFICATE: &str = "next.crt";
const NEXT_KEY: &str = "next.key";
const CA_REVISION_ANNOTATION: &str = "carillon.dev/ca-revision";
const NEXT_CA_REVISION_ANNOTATION: &str = "carillon.dev/next-ca-revision";
const NEXT_CA_SINCE_ANNOTATION: &str = "carillon.dev/next-ca-since";
const CA_DROPPED_AT_ANNOTATION: &str = "carillon.dev/ca-dropped-at";
/// Revision of a CA that is in use although its key is lost. No desired revision has this name.
const LOST: &str = "lost/";

/// One CA.
#[derive(Clone, PartialEq, Eq)]
pub struct CertificateAuthority {
    /// The certificate, optionally with its intermediate certificates, and the key. The key is
    /// empty if it is lost.
    pub issued: IssuedCertificate,
    pub revision: CaRevision,
}

impl CertificateAuthority {
    pub fn can_issue(&self) -> bool {
        !self.issued.key.is_empty()
    }

    fn identity(&self) -> Result<CaIdentity, TlsError> {
        Ok(CaIdentity {
            id: tls::id(&self.issued.certificate)?,
            revision: self.revision.clone(),
        })
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct CaState {
    pub issuing: CertificateAuthority,
    pub next: Option<CertificateAuthority>,
    /// When `next` was added to the bundle, in seconds since 1970; 0 without a next CA.
    next_since_s: u64,
    /// When a CA was last removed from the bundle, in seconds since 1970; 0 if never.
    /// A rotation waits for some time after that, because kubelets deliver outdated copies of
    /// Secrets.
    dropped_at_s: u64,
    /// Each trusted certificate in PEM; those of the issuing CA are first.
    trusted: Vec<String>,
}

impl CaState {
    /// The initial state of a cluster without certificates.
    fn first(ca: CertificateAuthority) -> CaState {
        let trusted = tls::blocks(&ca.issued.certificate);
        CaState {
            issuing: ca,
            next: None,
            next_since_s: 0,
            dropped_at_s: 0,
            trusted,
        }
    }

    /// The state of a cluster whose members trust `bundle`, with `ca` as the issuing CA.
    fn adopted(ca: CertificateAuthority, bundle: &str, now_s: u64) -> CaState {
        let mut all = CaState::first(ca);
        // The time of the last removal from the bundle is unknown: assume now.
        all.dropped_at_s = now_s;
        all.trusted.extend(tls::blocks(bundle));
        all.normalize_bundle();
        all
    }

    /// The state of a cluster whose members trust `bundle` and whose CA key is lost. A rotation to
    /// `next` starts. No certificate can be issued until [`CaState::switch`]. Returns `None` if
    /// `bundle` has no certificate.
    fn recovered(bundle: &str, next: CertificateAuthority, now_s: u64) -> Option<CaState> {
        let trusted = tls::blocks(bundle);
        let lost = CertificateAuthority {
            issued: IssuedCertificate {
                certificate: trusted.first()?.clone(),
                key: String::new(),
            },
            revision: CaRevision(LOST.to_owned()),
        };
        let mut all = CaState {
            issuing: lost,
            next: None,
            next_since_s: 0,
            // The time of the last removal from the bundle is unknown: assume now.
            dropped_at_s: now_s,
            trusted,
        };
        all.begin(next, now_s);
        Some(all)
    }

    /// Returns the state to continue with, and whether it must be written. This is the stored
    /// state, unless it is missing, or belongs to a foreign CA that members do not trust. `trusted`
    /// is the last bundle of the members. `wanted` creates the desired CA. `kept` is the state in
    /// the Secret. `trusted` is `None` if the members have no bundle.
    pub fn resumed<E>(
        kept: Option<CaState>,
        trusted: Option<&str>,
        wanted: impl FnOnce() -> Result<CertificateAuthority, E>,
        now_s: u64,
    ) -> Result<(CaState, bool), E> {
        let next = match (kept, trusted) {
            (Some(kept), None) => return Ok((kept, false)),
            (Some(kept), Some(trusted)) if kept.is_trusted_by(trusted) => {
                return Ok((kept, false));
            }
            // The Secret was replaced with a CA that the members do not trust. Rotate to that CA.
            (Some(foreign), Some(_)) => foreign.issuing,
            (None, _) => wanted()?,
        };

        let adopted = match trusted {
            None => CaState::first(next.clone()),
            Some(trusted) => CaState::adopted(next.clone(), trusted, now_s),
        };
        // Compare with the first certificate only, which is the issuing CA. Some members may not
        // trust the others yet.
        let issued = |trusted: &&str| {
            let first = tls::id(trusted).ok();
            first.is_some() && first == tls::id(&next.issued.certificate).ok()
        };
        // If `next` has issued the members' certificates, it just continues (`adopted`). Otherwise
        // the key of their CA is lost, and a rotation to `next` begins (`recovered`).
        let recovered = trusted.filter(|trusted| !issued(trusted));
        let recovered = recovered.and_then(|all| CaState::recovered(all, next.clone(), now_s));
        Ok((recovered.unwrap_or(adopted), true))
    }

    /// Returns `None` if the Secret has no CA.
    pub fn read(secret: &Secret) -> Option<CaState> {
        let data = secret.data.as_ref()?;
        let revision = |annotation: &str| {
            let annotations = secret.metadata.annotations.as_ref();
            let revision = annotations.and_then(|all| all.get(annotation));
            CaRevision(revision.cloned().unwrap_or_default())
        };
        let ca = |certificate: &str, key: &str, annotation: &str| {
            let certificate = text(data, certificate)?;
            tls::id(&certificate).ok()?;
            Some(CertificateAuthority {
                issued: IssuedCertificate {
                    certificate,
                    key: text(data, key).unwrap_or_default(),
                },
                revision: revision(annotation),
            })
        };

        let issuing = ca(CERTIFICATE, KEY, CA_REVISION_ANNOTATION)?;
        let next = ca(NEXT_CERTIFICATE, NEXT_KEY, NEXT_CA_REVISION_ANNOTATION);
        // A next CA without its key could never issue, so it counts as absent.
        let next = next.filter(CertificateAuthority::can_issue);
        // `revision` reads any annotation. A missing or invalid time counts as 0: long ago.
        let since = revision(NEXT_CA_SINCE_ANNOTATION).0.parse();
        let mut all = CaState {
            issuing,
            next_since_s: since.ok().filter(|_| next.is_some()).unwrap_or_default(),
            next,
            dropped_at_s: revision(CA_DROPPED_AT_ANNOTATION)
                .0
                .parse()
                .unwrap_or_default(),
            trusted: tls::blocks(&text(data, BUNDLE).unwrap_or_default()),
        };
        all.normalize_bundle();
        Some(all)
    }

    /// The input of the rotation's decision. `old` has the trusted certificates of no CA in use.
    pub fn rotation_state(&self) -> Result<RotationState, TlsError> {
        let mut old = ids(self.trusted.iter())?;
        for current in self.current() {
            for id in ids(tls::blocks(&current.issued.certificate).iter())? {
                old.remove(&id);
            }
        }
        Ok(RotationState {
            issuing: self.issuing.identity()?,
            next: self
                .next
                .as_ref()
                .map(CertificateAuthority::identity)
                .transpose()?,
            next_since_s: self.next_since_s,
            dropped_at_s: self.dropped_at_s,
            old,
        })
    }

    /// The CAs in use: the issuing one, and then the next one.
    fn current(&self) -> impl Iterator<Item = &CertificateAuthority> {
        std::iter::once(&self.issuing).chain(&self.next)
    }

    /// The trust bundle in PEM.
    pub fn bundle(&self) -> String {
        self.trusted.concat()
    }

    /// Whether `bundle` contains the issuing CA.
    fn is_trusted_by(&self, bundle: &str) -> bool {
        let issuing = tls::id(&self.issuing.issued.certificate);
        let trusted = ids(tls::blocks(bundle).iter());
        issuing.is_ok_and(|id| trusted.is_ok_and(|all| all.contains(&id)))
    }

    /// Starts a rotation: adds `next` to the bundle, in place of an earlier next CA.
    pub fn begin(&mut self, next: CertificateAuthority, now_s: u64) {
        self.cancel(now_s);
        self.next = Some(next);
        self.next_since_s = now_s;
        self.normalize_bundle();
    }

    /// Cancels the rotation. The next CA is removed from the bundle, because it has issued nothing.
    /// If the issuing CA has lost its key, the next one stays in the bundle until the rotation is
    /// complete.
    pub fn cancel(&mut self, now_s: u64) {
        if let Some(next) = self.next.take().filter(|_| self.issuing.can_issue()) {
            let gone = tls::blocks(&next.issued.certificate);
            self.trusted.retain(|block| !gone.contains(block));
            self.dropped_at_s = now_s;
        }
        self.next_since_s = 0;
        self.normalize_bundle();
    }

    /// Makes the next CA the issuing one. The old one stays in the bundle.
    pub fn switch(&mut self) {
        if let Some(next) = self.next.take() {
            self.issuing = next;
        }
        self.next_since_s = 0;
        self.normalize_bundle();
    }

    /// Completes a rotation: only the CAs in use stay in the bundle.
    pub fn finish(&mut self, now_s: u64) {
        self.trusted.clear();
        self.dropped_at_s = now_s;
        self.normalize_bundle();
    }

    /// Puts the CAs in use first in the bundle, and removes duplicates. [`CaState::resumed`] relies
    /// on the order: the first certificate of the members' bundle tells it which CA has issued.
    fn normalize_bundle(&mut self) {
        let mut all: Vec<String> = Vec::new();
        let current = self.current();
        let current = current.flat_map(|authority| tls::blocks(&authority.issued.certificate));
        for block in current.chain(self.trusted.iter().cloned()) {
            if !all.contains(&block) {
                all.push(block);
            }
        }
        self.trusted = all;
    }

    /// Writes the state into a Secret. Other annotations of the Secret are unchanged.
    pub fn write(&self, secret: &mut Secret) {
        let (data, annotations) = self.written();
        secret.data = Some(data);
        let all = secret.metadata.annotations.get_or_insert_default();
        for (name, value) in annotations {
            match value {
                Some(value) => all.insert(name.to_owned(), value),
                None => all.remove(name),
            };
        }
    }

    /// Returns the Secret's data and annotations. `None` means that the annotation must be removed.
    fn written(&self) -> (BTreeMap<String, ByteString>, Annotations) {
        let bytes = |text: &str| ByteString(text.as_bytes().to_vec());
        let mut data = BTreeMap::from([
            (
                CERTIFICATE.to_owned(),
                bytes(&self.issuing.issued.certificate),
            ),
            (KEY.to_owned(), bytes(&self.issuing.issued.key)),
            (BUNDLE.to_owned(), bytes(&self.bundle())),
        ]);
        if let Some(next) = &self.next {
            let certificate = bytes(&next.issued.certificate);
            data.insert(NEXT_CERTIFICATE.to_owned(), certificate);
            data.insert(NEXT_KEY.to_owned(), bytes(&next.issued.key));
        }
        let next = self.next.as_ref();
        let annotations = vec![
            (
                CA_REVISION_ANNOTATION,
                Some(self.issuing.revision.0.clone()),
            ),
            (
                NEXT_CA_REVISION_ANNOTATION,
                next.map(|next| next.revision.0.clone()),
            ),
            (
                NEXT_CA_SINCE_ANNOTATION,
                next.map(|_| self.next_since_s.to_string()),
            ),
            (
                CA_DROPPED_AT_ANNOTATION,
                (self.dropped_at_s > 0).then(|| self.dropped_at_s.to_string()),
            ),
        ];
        (data, annotations)
    }
}

type Annotations = Vec<(&'static str, Option<String>)>;

fn ids<'a>(blocks: impl Iterator<Item = &'a String>) -> Result<BTreeSet<CaId>, TlsError> {
    blocks.map(|block| tls::id(block)).collect()
}

/// Returns the text of a key of a Secret.
pub fn text(data: &BTreeMap<String, ByteString>, key: &str) -> Option<String> {
    String::from_utf8(data.get(key)?.0.clone()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: i64 = 1_800_000_000;

    fn ca(revision: &str) -> CertificateAuthority {
        CertificateAuthority {
            issued: tls::create_ca("prod.chat", NOW_S).expect("creates a CA"),
            revision: CaRevision(revision.to_owned()),
        }
    }

    fn id(ca: &CertificateAuthority) -> CaId {
        tls::id(&ca.issued.certificate).expect("valid certificate")
    }

    /// Writes the state into a Secret and reads it back.
    fn again(all: &CaState) -> CaState {
        let mut secret = Secret::default();
        all.write(&mut secret);
        CaState::read(&secret).expect("Secret has a CA")
    }

    fn same(all: &CaState) -> bool {
        again(all) == *all
    }

    fn trusts(all: &CaState) -> BTreeSet<CaId> {
        ids(tls::blocks(&all.bundle()).iter()).expect("valid certificates")
    }

    #[test]
    fn secret_stores_each_rotation_step() {
        let (old, new) = (ca("1"), ca("2"));
        let mut all = CaState::first(old.clone());
        assert!(same(&all));
        assert_eq!(trusts(&all), [id(&old)].into());
        all.begin(new.clone(), 7);
        assert!(same(&all));
        assert_eq!(trusts(&all), [id(&old), id(&new)].into());
        let kept = all.rotation_state().expect("valid certificates");
        assert_eq!((kept.next_since_s, kept.old.len()), (7, 0));
        all.switch();
        assert!(same(&all));
        assert_eq!(trusts(&all), [id(&old), id(&new)].into());
        let kept = all.rotation_state().expect("valid certificates");
        assert_eq!((kept.issuing.id, kept.old), (id(&new), [id(&old)].into()));
        all.finish(9);
        assert!(same(&all));
        assert_eq!(trusts(&all), [id(&new)].into());
    }

    #[test]
    fn cancelled_ca_is_removed_from_the_bundle() {
        let (old, new, newer) = (ca("1"), ca("2"), ca("3"));
        let mut all = CaState::first(old.clone());
        all.begin(new, 7);
        all.begin(newer.clone(), 8);
        assert_eq!(trusts(&all), [id(&old), id(&newer)].into());
        all.cancel(9);
        assert!(same(&all));
        assert_eq!(trusts(&all), [id(&old)].into());
    }

    #[test]
    fn trust_bundle_survives_a_lost_ca_key() {
        let (old, new) = (ca("1"), ca("2"));
        let bundle = CaState::first(old.clone()).bundle();
        let all = CaState::recovered(&bundle, new.clone(), 7).expect("bundle has a certificate");
        assert!(same(&all));
        assert!(!all.issuing.can_issue());
        assert!(all.is_trusted_by(&bundle));
        assert!(!CaState::first(new.clone()).is_trusted_by(&bundle));
        assert_eq!(trusts(&all), [id(&old), id(&new)].into());
    }

    #[test]
    fn reads_ca_secret_without_rotation_data() {
        let mut old = ca("");
        old.revision = CaRevision(String::new());
        let (data, _) = CaState::first(old.clone()).written();
        let secret = Secret {
            data: Some(data),
            ..Secret::default()
        };
        let read = CaState::read(&secret).expect("Secret has a CA");
        assert!(read == CaState::first(old));
        // A certificate that was removed from the bundle by hand is trusted again.
        let mut secret = secret;
        if let Some(data) = &mut secret.data {
            data.remove(BUNDLE);
        }
        assert!(CaState::read(&secret) == Some(read));
    }
}
