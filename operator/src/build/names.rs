//! Names of objects. They depend only on the name of the ImCluster, so the operator always
//! finds its objects again.
//!
//! A changed name would orphan the objects of existing clusters. A *member* is a Pod with its
//! volumes, such as `chat-0`. A restore in place creates a second *set* of claims, named by a hash:
//! `data-chat-0-restore-0123abcdef` beside `data-chat-0`.

use carillon_operator_plan::volume_sets::VolumeSet;
use carillon_operator_plan::{MemberName, Volume};

/// Maximum length of the cluster's own name in bytes. A node rejects a longer `cluster_name`.
const CLUSTER_NAME_BYTES_MAX: usize = 64;
const RESTORE_INFIX: &str = "-restore-";

/// Name of a member's PersistentVolumeClaim in the first set.
pub fn claim(member: &MemberName, volume: Volume) -> String {
    match volume {
        Volume::Data => format!("data-{member}"),
        Volume::Warm => format!("warm-{member}"),
    }
}

/// The end of the names of the claims in a set.
/// The first set has an empty hash, and no suffix.
pub fn set_suffix(set: &VolumeSet) -> String {
    match set.0.as_str() {
        "" => String::new(),
        hash => format!("{RESTORE_INFIX}{hash}"),
    }
}

pub fn claim_in(set: &VolumeSet, member: &MemberName, volume: Volume) -> String {
    format!("{}{}", claim(member, volume), set_suffix(set))
}

/// The reverse of [`claim_in`].
pub fn parse_claim(member: &MemberName, name: &str) -> Option<(VolumeSet, Volume)> {
    [Volume::Data, Volume::Warm].into_iter().find_map(|volume| {
        let suffix = name.strip_prefix(claim(member, volume).as_str())?;
        let hash = suffix.strip_prefix(RESTORE_INFIX).filter(|hash| {
            hash.len() == super::HASH_CHARACTERS
                && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
        });
        let set = VolumeSet(hash.unwrap_or_default().to_owned());
        // An invalid suffix has become the empty set above, and fails here. So `data-chat-10` is no
        // claim of `chat-1`.
        (set_suffix(&set) == suffix).then_some((set, volume))
    })
}

pub fn member_tls(member: &MemberName) -> String {
    format!("{member}-tls")
}

pub fn client_service(cluster: &str) -> String {
    format!("{cluster}-client")
}

pub fn public_service(member: &MemberName) -> String {
    format!("{member}-public")
}

pub fn admin_service(cluster: &str) -> String {
    format!("{cluster}-admin")
}

pub fn console_service(cluster: &str) -> String {
    format!("{cluster}-console")
}

/// Name of the objects that lead browsers to the cluster.
pub fn web(cluster: &str) -> String {
    format!("{cluster}-web")
}

/// Name of the objects that lead gRPC clients to the cluster.
pub fn grpc(cluster: &str) -> String {
    format!("{cluster}-grpc")
}

pub fn ca(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// Name of the Secret with the VAPID key, which signs the requests of Web Push.
pub fn vapid(cluster: &str) -> String {
    format!("{cluster}-vapid")
}

pub fn session_keys(cluster: &str) -> String {
    format!("{cluster}-session-keys")
}

pub fn admin_tls(cluster: &str) -> String {
    format!("{cluster}-admin-tls")
}

pub fn join_secret(cluster: &str) -> String {
    format!("{cluster}-join")
}

pub fn preflight(cluster: &str, hash: &str) -> String {
    format!("{cluster}-preflight-{hash}")
}

/// Name of the configuration with this hash. A Pod keeps its configuration for its whole life, so a
/// restart of its container changes nothing.
pub fn config(cluster: &str, hash: &str) -> String {
    format!("{cluster}-config-{hash}")
}

/// DNS name of a Service within the Kubernetes cluster.
pub fn host(service: &str, namespace: &str) -> String {
    format!("{service}.{namespace}.svc")
}

/// The cluster's name in its configuration and certificates. It contains the namespace, and stays
/// the same if the ImCluster is recreated.
pub fn cluster(namespace: &str, name: &str) -> String {
    let whole = format!("{namespace}.{name}");
    if whole.len() <= CLUSTER_NAME_BYTES_MAX {
        whole
    } else {
        // The CRD limits the name of an ImCluster to 40 bytes, so it fits beside a hash.
        format!("{}.{name}", super::hash(namespace.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::cluster;

    #[test]
    fn cluster_name_respects_its_maximum_length() {
        assert_eq!(cluster("chat-prod", "main"), "chat-prod.main");
        let long = cluster(&"n".repeat(63), &"c".repeat(40));
        assert!(long.len() <= 64, "{long}");
        assert_ne!(long, cluster(&"m".repeat(63), &"c".repeat(40)));
    }
}
