//! Stores CAs, certificates and the join token in Secrets.
//!
//! The reconciler uses [`Secrets`] to carry out what [`rotation`] decides. A *leaf* is the
//! certificate of a member or of the operator. Each leaf Secret also has the *bundle*: all CAs to
//! trust. A CA is either the operator's *own*, or *given* by the user in `spec.tls.secret`.
//!
//! A rotation replaces the *issuing* CA, which signs the leaves, by the *next* one. It first adds
//! the next CA to all bundles, then switches, and at last removes the old CA.
//!
//! The CA Secret is created once, and replaced only if it has not changed since it was read. So if
//! two operators change it at the same time, one fails and reads it again. All other Secrets are
//! applied.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use kube::{Api, Client};
use serde_json::json;

use carillon_operator_plan::MemberName;

use crate::apply::{Applier, ApplyError, check_ownership};
use crate::apply_cache::{CheckedObject, CheckedObjects};
use crate::build::kinds::{Object, SECRET};
use crate::build::{Context, names};
use crate::ca::{BUNDLE, CERTIFICATE, CaState, CertificateAuthority, KEY, text};
use crate::cluster::Credentials;
use crate::ownership::{self, Ownership};
use crate::rotation::{self, CaRevision, DesiredCa, Leaf, LeafStep, RotationStep, TrustCheck};
use crate::tls::{self, IssuedCertificate, Subject, TlsError};

#[derive(Debug, thiserror::Error)]
pub enum SecretsError {
    #[error("{0}")]
    Kube(#[from] Box<kube::Error>),
    #[error("{0}")]
    Apply(#[from] ApplyError),
    #[error("{0}")]
    Tls(#[from] TlsError),
    #[error("the Secret {name} of spec.tls has no key {key}")]
    Incomplete { name: String, key: &'static str },
    #[error("the Secret {0} of spec.tls does not exist")]
    Missing(String),
    #[error("the Secret {0} has no CA; delete it, and the operator creates a new one")]
    NoCa(String),
    #[error("cannot issue certificates until all members trust the new CA")]
    CannotIssue,
}

impl From<kube::Error> for SecretsError {
    fn from(error: kube::Error) -> SecretsError {
        SecretsError::Kube(Box::new(error))
    }
}

/// The current certificates.
pub struct Certificates {
    pub operator: Credentials,
    pub ca_expires_s: i64,
    /// Earliest expiry of the certificates except the CA's.
    pub earliest_expiry_s: i64,
    /// Names of Secrets with a newly issued certificate.
    pub renewed: Vec<String>,
    /// Members for which no certificate can be issued yet.
    pub lacking: Vec<MemberName>,
}

/// The CA Secret as it was last read or written.
pub struct CaSecret {
    secret: Secret,
    pub ca_state: CaState,
    pub wanted: DesiredCa,
    /// The CA of `spec.tls.secret`.
    given: Option<CertificateAuthority>,
}

/// A Secret with a leaf certificate.
struct LeafSecret {
    leaf: Option<IssuedCertificate>,
    bundle: String,
    /// Whether the Secret belongs to this ImCluster, and not to a deleted one of the same
    /// name.
    ours: bool,
}

/// The Secrets of one ImCluster.
pub struct Secrets<'a> {
    applier: &'a Applier,
    context: &'a Context<'a>,
    api: Api<Secret>,
    now_s: i64,
}

impl<'a> Secrets<'a> {
    pub fn new(applier: &'a Applier, context: &'a Context<'a>, now_s: i64) -> Secrets<'a> {
        let api = Api::namespaced(applier.client.clone(), context.namespace);
        Secrets {
            applier,
            context,
            api,
            now_s,
        }
    }

    /// Returns the CAs, and creates the first one. Whatever has happened to the Secret, the CAs
    /// that members trust now stay trusted.
    pub async fn ca_state(&self) -> Result<CaSecret, SecretsError> {
        let given = self.read_provided_ca().await?;
        let name = names::ca(self.context.name);

        // The operator's own certificate is stored with the bundle that the members last got.
        // So it shows which CAs they trust, also if the CA Secret was deleted or replaced.
        let witness = self.read(&names::admin_tls(self.context.name)).await?;
        let witness = witness.filter(|found| found.ours && found.leaf.is_some());
        let trusted = witness.map(|found| found.bundle);

        let secret = self.api.get_opt(&name).await?;
        if let Some(secret) = &secret {
            check_ownership(self.context.cluster, SECRET, &secret.metadata)?;
        }
        let kept = secret.as_ref().map(|secret| {
            let kept = CaState::read(secret);
            kept.ok_or_else(|| SecretsError::NoCa(name.clone()))
        });
        let wanted = || given.clone().map_or_else(|| self.create_ca(), Ok);
        let now_s = self.now_s.unsigned_abs();
        let (ca_state, changed) =
            CaState::resumed(kept.transpose()?, trusted.as_deref(), wanted, now_s)?;

        let missing = secret.is_none();
        let secret = match secret {
            Some(secret) => secret,
            None => self.empty_ca_secret(&name)?,
        };
        let mut ca_secret = self.ca_secret(secret, ca_state, given)?;
        if missing {
            // The request fails if another operator was faster. The next reconciliation then reads
            // that Secret.
            ca_secret.ca_state.write(&mut ca_secret.secret);
            ca_secret.secret = self
                .api
                .create(&PostParams::default(), &ca_secret.secret)
                .await?;
            self.applier.known.wrote(SECRET, &ca_secret.secret.metadata);
        } else if changed {
            self.replace(&mut ca_secret).await?;
        }
        Ok(ca_secret)
    }

    fn empty_ca_secret(&self, name: &str) -> Result<Secret, SecretsError> {
        let is_owned = ownership::owns_ca(self.context.cluster);
        let metadata = self.context.retainable_metadata(name, is_owned);
        let rest = json!({"type": "kubernetes.io/tls"});
        let object = Object::new(SECRET, name.to_owned(), metadata, rest);
        let secret = serde_json::from_value(object.body);
        secret.map_err(|error| TlsError::Read(error.to_string()).into())
    }

    fn ca_secret(
        &self,
        secret: Secret,
        ca_state: CaState,
        given: Option<CertificateAuthority>,
    ) -> Result<CaSecret, SecretsError> {
        let rotation = &self.context.cluster.spec.tls.rotation;
        let ends_s = tls::validity(&ca_state.issuing.issued.certificate)?.until_s;
        let wanted = DesiredCa {
            revision: match &given {
                Some(given) => given.revision.clone(),
                None => CaRevision(rotation.revision.clone().unwrap_or_default()),
            },
            // Only the user can renew a given CA.
            renew: given.is_none() && ends_s - self.now_s < tls::CA_RENEWAL_S,
            overlap_s: std::time::Duration::from(rotation.overlap).as_secs(),
        };
        Ok(CaSecret {
            secret,
            ca_state,
            wanted,
            given,
        })
    }

    /// Creates an own CA of the desired revision.
    fn create_ca(&self) -> Result<CertificateAuthority, SecretsError> {
        let rotation = &self.context.cluster.spec.tls.rotation;
        let cluster = names::cluster(self.context.namespace, self.context.name);
        Ok(CertificateAuthority {
            issued: tls::create_ca(&cluster, self.now_s)?,
            revision: CaRevision(rotation.revision.clone().unwrap_or_default()),
        })
    }

    /// Reads the CA of `spec.tls.secret`, if the spec names one.
    async fn read_provided_ca(&self) -> Result<Option<CertificateAuthority>, SecretsError> {
        let Some(secret) = &self.context.cluster.spec.tls.secret else {
            return Ok(None);
        };
        let found = self.api.get_opt(&secret.name).await?;
        let found = found.ok_or_else(|| SecretsError::Missing(secret.name.clone()))?;
        let data = found.data.unwrap_or_default();
        let text = |key: &'static str| {
            text(&data, key).ok_or_else(|| SecretsError::Incomplete {
                name: secret.name.clone(),
                key,
            })
        };
        let issued = IssuedCertificate {
            certificate: text(CERTIFICATE)?,
            key: text(KEY)?,
        };
        // The revision follows the certificate, so a new one in the user's Secret starts a
        // rotation.
        let revision = CaRevision(format!("given/{}", tls::id(&issued.certificate)?.0));
        Ok(Some(CertificateAuthority { issued, revision }))
    }

    /// Runs a step of a rotation. Fails if the Secret has changed in the meantime.
    pub async fn advance(
        &self,
        ca_secret: &mut CaSecret,
        next: &RotationStep,
    ) -> Result<(), SecretsError> {
        let now_s = self.now_s.unsigned_abs();
        match next {
            RotationStep::Begin => {
                let coming = match &ca_secret.given {
                    Some(given) => given.clone(),
                    None => self.create_ca()?,
                };
                ca_secret.ca_state.begin(coming, now_s);
            }
            RotationStep::Cancel => ca_secret.ca_state.cancel(now_s),
            RotationStep::Switch => ca_secret.ca_state.switch(),
            RotationStep::Finish => ca_secret.ca_state.finish(now_s),
            RotationStep::Idle | RotationStep::Check(_) | RotationStep::Wait { .. } => {
                return Ok(());
            }
        }
        self.replace(ca_secret).await
    }

    async fn replace(&self, ca_secret: &mut CaSecret) -> Result<(), SecretsError> {
        ca_secret.ca_state.write(&mut ca_secret.secret);
        let name = names::ca(self.context.name);
        let params = PostParams::default();
        ca_secret.secret = self.api.replace(&name, &params, &ca_secret.secret).await?;
        self.applier.known.wrote(SECRET, &ca_secret.secret.metadata);
        Ok(())
    }

    /// Issues missing and due leaf certificates, and writes the current trust bundle beside all of
    /// them. It skips the Secrets of members that are in `checked`, or that `checked` defers.
    pub async fn issue_leaf_certificates(
        &self,
        ca_secret: &CaSecret,
        members: &[MemberName],
        cluster_domain: &str,
        checked: &mut CheckedObjects,
    ) -> Result<Certificates, SecretsError> {
        let cluster = names::cluster(self.context.namespace, self.context.name);
        let mut renewed = Vec::new();
        let mut lacking = Vec::new();
        let admin = Subject {
            uri: tls::admin_uri(&cluster, "operator"),
            hosts: Vec::new(),
        };
        let name = names::admin_tls(self.context.name);
        let operator = self
            .update_leaf(ca_secret, name, &admin, &mut renewed)
            .await?;
        // The key of the issuing CA is lost, and the operator has no earlier certificate.
        let operator = operator.ok_or(SecretsError::CannotIssue)?;
        let mut earliest_expiry_s = tls::validity(&operator.certificate)?.until_s;

        let issuing = &ca_secret.ca_state.issuing.issued;
        let owner = &self.context.cluster.metadata.uid;
        let shared = json!([owner, issuing.certificate, ca_secret.ca_state.bundle()]);
        for member in members {
            let subject = Subject {
                uri: tls::node_uri(&cluster, member.as_str()),
                hosts: hosts(self.context, member, cluster_domain),
            };
            let name = names::member_tls(member);
            let wanted = crate::build::hash(json!([shared, subject.hosts]).to_string().as_bytes());
            if let Some(known) = checked.get(SECRET, &name, &wanted) {
                earliest_expiry_s = earliest_expiry_s.min(known.until_s.unwrap_or(i64::MAX));
                continue;
            }
            // The version from before the read, so that no later change counts as checked.
            let version = self
                .applier
                .known
                .version(SECRET, self.context.namespace, &name);
            if checked.defers(version.is_some()) {
                continue;
            }
            match self
                .update_leaf(ca_secret, name.clone(), &subject, &mut renewed)
                .await?
            {
                Some(leaf) => {
                    let ends_s = tls::validity(&leaf.certificate)?.until_s;
                    earliest_expiry_s = earliest_expiry_s.min(ends_s);
                    // Without a version, the deletion of the Secret would not show.
                    if version.is_some() {
                        let until_s = Some(ends_s);
                        checked.insert(
                            SECRET,
                            name,
                            CheckedObject {
                                wanted,
                                version,
                                until_s,
                            },
                        );
                    }
                }
                None => lacking.push(member.clone()),
            }
        }

        Ok(Certificates {
            ca_expires_s: tls::validity(&issuing.certificate)?.until_s,
            earliest_expiry_s,
            renewed,
            lacking,
            operator: Credentials {
                ca: ca_secret.ca_state.bundle(),
                certificate: operator.certificate,
                key: operator.key,
            },
        })
    }

    /// Brings one certificate and its trust bundle up to date. Returns `None` if none can be issued yet.
    async fn update_leaf(
        &self,
        ca_secret: &CaSecret,
        name: String,
        subject: &Subject,
        renewed: &mut Vec<String>,
    ) -> Result<Option<IssuedCertificate>, SecretsError> {
        let issuing = &ca_secret.ca_state.issuing;
        let bundle = ca_secret.ca_state.bundle();
        let found = self.read(&name).await?;
        let ca = &issuing.issued.certificate;
        let seen = found.as_ref().map(|found| (found, found.leaf.as_ref()));
        let leaf = match seen {
            Some((found, Some(leaf))) => Leaf {
                there: true,
                due: tls::is_due(&leaf.certificate, ca, subject, self.now_s),
                // A Secret without our owner reference is written again, which adopts it.
                bundled: found.ours && found.bundle == bundle,
            },
            _ => Leaf {
                there: false,
                due: true,
                bundled: false,
            },
        };

        let known = found.and_then(|found| found.leaf);
        let made = match rotation::leaf(leaf, issuing.can_issue()) {
            LeafStep::Keep => return Ok(known),
            LeafStep::Wait => return Ok(None),
            // The certificate stays, and only the bundle or the owner of its Secret changes.
            LeafStep::Write => known,
            LeafStep::Issue => {
                renewed.push(name.clone());
                Some(tls::issue(&issuing.issued, subject, self.now_s)?)
            }
        };
        if let Some(made) = &made {
            let object = secret(self.context, &name, made, &bundle);
            self.applier.apply(self.context.cluster, &object).await?;
        }
        Ok(made)
    }

    /// Returns credentials that test whether a member trusts the next CA, or presents a certificate
    /// of the issuing one. The member completes the handshake with them only if it does.
    pub fn proof(
        &self,
        ca_secret: &CaSecret,
        operator: &Credentials,
        check: TrustCheck,
    ) -> Result<Credentials, SecretsError> {
        let ca_state = &ca_secret.ca_state;
        match (check, &ca_state.next) {
            // Present a certificate of the next CA: only a member that trusts it accepts that.
            (TrustCheck::TrustsNext, Some(next)) => {
                let cluster = names::cluster(self.context.namespace, self.context.name);
                let subject = Subject {
                    uri: tls::admin_uri(&cluster, "operator"),
                    hosts: Vec::new(),
                };
                let made = tls::issue(&next.issued, &subject, self.now_s)?;
                Ok(Credentials {
                    ca: ca_state.bundle(),
                    certificate: made.certificate,
                    key: made.key,
                })
            }
            // Trust only the issuing CA: the handshake fails if the member presents an older
            // certificate.
            (TrustCheck::TrustsNext | TrustCheck::ShowsIssuing, _) => Ok(Credentials {
                ca: ca_state.issuing.issued.certificate.clone(),
                ..operator.clone()
            }),
        }
    }

    /// Reads a leaf Secret. Fails if it belongs to another party.
    async fn read(&self, name: &str) -> Result<Option<LeafSecret>, SecretsError> {
        let Some(secret) = self.api.get_opt(name).await? else {
            return Ok(None);
        };
        check_ownership(self.context.cluster, SECRET, &secret.metadata)?;
        let ours = ownership::of(self.context.cluster, &secret.metadata) == Ownership::Owned;
        let data = secret.data.unwrap_or_default();
        let both = text(&data, CERTIFICATE).zip(text(&data, KEY));
        Ok(Some(LeafSecret {
            leaf: both.map(|(certificate, key)| IssuedCertificate { certificate, key }),
            bundle: text(&data, BUNDLE).unwrap_or_default(),
            ours,
        }))
    }
}

/// Host names and addresses of a node: its own name, the names of its Services, those for
/// port-forwards, and those of the spec.
fn hosts(context: &Context<'_>, member: &MemberName, cluster_domain: &str) -> Vec<String> {
    let mut services = vec![
        member.to_string(),
        names::client_service(context.name),
        names::admin_service(context.name),
    ];
    if context.cluster.spec.console.is_some() {
        services.push(names::console_service(context.name));
    }
    let mut all = Vec::new();
    for service in &services {
        all.extend([service.clone(), format!("{service}.{}", context.namespace)]);
        all.push(names::host(service, context.namespace));
        all.push(format!(
            "{}.{cluster_domain}",
            names::host(service, context.namespace)
        ));
    }
    all.push("localhost".to_owned());
    all.push("127.0.0.1".to_owned());
    let public = context.public_host(member);
    all.extend(public.filter(|host| *host != names::host(member.as_str(), context.namespace)));
    all.extend_from_slice(&context.cluster.spec.tls.extra_names);
    all
}

/// Reads the operator's existing credentials for the members. Returns `None` if there are none yet.
///
/// # Errors
/// [`SecretsError`].
pub async fn credentials(
    client: &Client,
    namespace: &str,
    cluster: &str,
) -> Result<Option<Credentials>, SecretsError> {
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let secret = api.get_opt(&names::admin_tls(cluster)).await?;
    let data = secret.and_then(|secret| secret.data).unwrap_or_default();
    let all = text(&data, BUNDLE)
        .zip(text(&data, CERTIFICATE))
        .zip(text(&data, KEY));
    Ok(all.map(|((ca, certificate), key)| Credentials {
        ca,
        certificate,
        key,
    }))
}

fn secret(context: &Context<'_>, name: &str, issued: &IssuedCertificate, bundle: &str) -> Object {
    let bytes = |text: &str| ByteString(text.as_bytes().to_vec());
    let rest = json!({
        "type": "kubernetes.io/tls",
        "data": {
            CERTIFICATE: bytes(&issued.certificate),
            KEY: bytes(&issued.key),
            BUNDLE: bytes(bundle),
        },
    });
    Object::new(SECRET, name.to_owned(), context.metadata(name), rest)
}

/// The Secret with the join token for new members.
pub fn join_token(context: &Context<'_>, token: &str) -> Object {
    let name = names::join_secret(context.name);
    let metadata = context.metadata(&name);
    let token = ByteString(token.as_bytes().to_vec());
    Object::new(SECRET, name, metadata, json!({"data": {"token": token}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_name_renews_the_certificate_of_a_member() {
        let subject = |extra_names: &[&str]| {
            let tls = json!({"extraNames": extra_names});
            let spec = json!({"version": "0.3.0", "storage": {"size": "1Gi"}, "tls": tls});
            let cluster = serde_json::from_value(json!({"metadata": {}, "spec": spec}));
            let context = Context {
                cluster: &cluster.expect("valid"),
                name: "chat",
                namespace: "prod",
                version: String::new(),
                image: String::new(),
            };
            Subject {
                uri: tls::node_uri("prod.chat", "chat-0"),
                hosts: hosts(&context, &MemberName::new("chat", 0), "cluster.local"),
            }
        };
        let now_s = 1_800_000_000;
        let ca = tls::create_ca("prod.chat", now_s).expect("a CA");
        let (plain, extended) = (subject(&[]), subject(&["*.example.com", "192.0.2.1"]));
        assert!(plain.hosts.iter().any(|host| host == "chat-client"));
        let is_due = |issued_for| {
            let leaf = tls::issue(&ca, issued_for, now_s).expect("a certificate");
            tls::is_due(&leaf.certificate, &ca.certificate, &extended, now_s)
        };
        assert!(is_due(&plain));
        assert!(!is_due(&extended));
    }
}
