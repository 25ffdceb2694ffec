//! Access to a cluster's admin API through a temporary port-forward, with the certificates from the
//! operator's Secret. Nothing is written to disk.
//!
//! Only a user who may read that Secret and forward ports gets access, so the roles of Kubernetes
//! decide who is an admin. In all functions, `given` has the global options of the command line.

use carillon_client::{ClientError, Credentials};
use carillon_crds::ImCluster;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::connect::Connection;
use super::forward::Forward;
use super::pods::ADMIN_PORT;
use carillon_cli::arguments::Cluster;
use carillon_cli::failure::{advised, because};

/// Keys of a Secret with certificates.
const CA: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// A connection to the admin API of a cluster. The port-forward closes when this value is dropped.
pub(super) struct AdminConnection {
    /// The ImCluster with its current status.
    pub(super) seen: ImCluster,
    /// Address and credentials for calls.
    pub(super) cluster: Cluster,
    forward: Forward,
    /// Keeps the addresses in `cluster.forwarded` open.
    _to_members: Vec<Forward>,
    name: String,
}

impl AdminConnection {
    /// Opens a port-forward to a cluster's admin API. Without `--certificate` it uses the
    /// operator's certificate.
    pub(super) async fn open(
        connection: &Connection,
        name: &str,
        given: &Cluster,
    ) -> anyhow::Result<Self> {
        Self::open_at(connection, name, None, given).await
    }

    /// Like [`AdminConnection::open`], but with a `member` all calls go to that one.
    pub(super) async fn open_at(
        connection: &Connection,
        name: &str,
        member: Option<&str>,
        given: &Cluster,
    ) -> anyhow::Result<Self> {
        let seen = connection.cluster(name).await?;
        let credentials = match (&given.certificate, &given.ca) {
            (Some(_), Some(_)) => given.credentials()?,
            // The CA of the Secret is no default here: with `--certificate`, the Secret is not
            // read.
            (Some(_), None) => {
                return Err(advised(
                    "--certificate requires --ca",
                    "add --ca, or omit --certificate and --key to use the operator's certificate",
                ));
            }
            (None, _) => {
                let secret = Certificates::read(connection, name).await?;
                let (certificate, key) = (secret.part(CERTIFICATE)?, secret.part(KEY)?);
                Credentials::default()
                    .ca(secret.part(CA)?)
                    .certificate(certificate, key)
            }
        };
        // The local port 0 is any free port.
        let forward = Forward::open_at(connection, name, member, ADMIN_PORT, 0).await?;
        let mut cluster = Cluster::found(forward.endpoint(), given.with_reason(credentials));

        // The first member may be cut off from its peers. Commands then ask the others, whose own
        // addresses are valid only inside Kubernetes.
        let mut to_members = Vec::new();
        let others = seen.status.iter().flat_map(|status| &status.members);
        for other in others.filter(|_| member.is_none()) {
            let Some(node) = other.node_id else { continue };
            let direct = Forward::on_demand(connection, name, &other.name, ADMIN_PORT).await?;
            cluster.forwarded.insert(node, direct.endpoint());
            to_members.push(direct);
        }
        Ok(Self {
            seen,
            cluster,
            forward,
            _to_members: to_members,
            name: name.to_owned(),
        })
    }

    /// Returns the name of the member with this node.
    pub(super) fn member_of(&self, node: u64) -> Option<&str> {
        let mut members = self.seen.status.iter().flat_map(|status| &status.members);
        let found = members.find(|member| member.node_id == Some(node))?;
        Some(&found.name)
    }

    /// Adds the state of the port-forward to the error of a call.
    pub(super) fn explained(&self, error: anyhow::Error) -> anyhow::Error {
        explained(&self.forward, &self.name, error)
    }
}

/// Adds the state of the port-forward to the error of a call.
pub(super) fn explained(forward: &Forward, name: &str, error: anyhow::Error) -> anyhow::Error {
    // Any other error is an answer of the cluster, so the port-forward has worked.
    let is_unanswered = matches!(
        error.downcast_ref::<ClientError>(),
        Some(ClientError::Unavailable { .. } | ClientError::Timeout { .. })
    );
    if !is_unanswered {
        return error;
    }
    let what = match forward.trouble() {
        Some(trouble) => format!("cannot reach {name} through the port-forward: {trouble}"),
        None => format!("no answer from {name} through the port-forward"),
    };
    let advice = format!(
        "check the cluster with: kubectl carillon status {name}; and its logs with: kubectl \
         carillon logs {name}"
    );
    because(error, what, advice)
}

/// Returns the CA certificate of the members in PEM. It is not secret.
pub(super) async fn ca_certificate(connection: &Connection, name: &str) -> anyhow::Result<String> {
    Certificates::read(connection, name).await?.part(CA)
}

/// The Secret with the operator's own admin certificate. Unlike the CA Secret, it has no key that
/// can issue other certificates.
struct Certificates {
    name: String,
    secret: Secret,
}

impl Certificates {
    async fn read(connection: &Connection, cluster: &str) -> anyhow::Result<Self> {
        let name = format!("{cluster}-admin-tls");
        let found = connection.all::<Secret>().get_opt(&name).await;
        let found = found
            .map_err(|error| connection.resource_error("get", &format!("secrets/{name}"), error))?;
        let secret = found.ok_or_else(|| {
            advised(
                format!("the Secret {name} with the certificates does not exist yet"),
                format!(
                    "wait until the operator has created it; check with: kubectl carillon \
                         status {cluster}"
                ),
            )
        })?;
        Ok(Self { name, secret })
    }

    fn part(&self, key: &str) -> anyhow::Result<String> {
        let data = self.secret.data.as_ref();
        let part = data.and_then(|data| data.get(key));
        let text = part.and_then(|ByteString(bytes)| String::from_utf8(bytes.clone()).ok());
        text.ok_or_else(|| {
            advised(
                format!("the Secret {} has no {key}", self.name),
                "delete the Secret; the operator recreates it",
            )
        })
    }
}
