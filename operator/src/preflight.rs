//! Checks that the Pods of a spec can start, before a running member is stopped for them.

use std::collections::{BTreeMap, BTreeSet};

use carillon_operator_plan::{MemberName, Preflight, Start};
use k8s_openapi::api::core::v1::{KeyToPath, Pod, PodSpec, Secret};
use kube::api::PostParams;
use kube::{Api, Client};

use crate::apply::told;
use crate::build::config::NodeFiles;
use crate::build::{Context, names, pod};
use crate::ca::{CERTIFICATE, KEY};
use crate::observe;

/// Why the Pods of a spec could not start. The text says what to change.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    #[error("the Secret {0} does not exist; create it, or correct its name in the spec")]
    MissingSecret(String),
    #[error("the Secret {name} has no key {key}; add it, or correct the key in the spec")]
    MissingKey { name: String, key: String },
    #[error("the API server rejects the Pods of this spec: {}", told(.0))]
    RejectedPod(Box<kube::Error>),
    #[error("cannot read the Secret {name}: {}", told(.source))]
    Unreadable {
        name: String,
        source: Box<kube::Error>,
    },
}

/// The keys that a Pod needs, by the name of their Secret.
type SecretKeys = BTreeMap<String, BTreeSet<String>>;

/// Returns the Secrets without which the node's container does not start.
fn required_secrets(pod: &PodSpec) -> SecretKeys {
    let mut all = SecretKeys::new();
    let mut add = |name: &str, optional: Option<bool>, keys: Vec<String>| {
        if optional != Some(true) {
            all.entry(name.to_owned()).or_default().extend(keys);
        }
    };
    let keys = |items: &Option<Vec<KeyToPath>>| -> Vec<String> {
        items.iter().flatten().map(|one| one.key.clone()).collect()
    };
    for volume in pod.volumes.iter().flatten() {
        if let Some(secret) = &volume.secret {
            let name = secret.secret_name.as_deref().unwrap_or_default();
            add(name, secret.optional, keys(&secret.items));
        }
        let sources = volume.projected.iter().flat_map(|one| &one.sources);
        for secret in sources.flatten().flat_map(|source| &source.secret) {
            add(&secret.name, secret.optional, keys(&secret.items));
        }
    }
    for container in &pod.containers {
        let values = container.env.iter().flatten();
        let values = values.flat_map(|variable| &variable.value_from);
        for secret in values.flat_map(|value| &value.secret_key_ref) {
            add(&secret.name, secret.optional, vec![secret.key.clone()]);
        }
        let sources = container.env_from.iter().flatten();
        for secret in sources.flat_map(|source| &source.secret_ref) {
            add(&secret.name, secret.optional, Vec::new());
        }
    }
    all
}

/// Returns the Secrets that the user must provide for the Pod of a member.
fn provided_secrets(context: &Context<'_>, member: &MemberName, pod: &Pod) -> SecretKeys {
    let mut all = pod.spec.as_ref().map(required_secrets).unwrap_or_default();
    all.remove(&names::member_tls(member));
    if let Some(serving) = &context.cluster.spec.tls.serving_certificate {
        let keys = all.entry(serving.secret.name.clone()).or_default();
        keys.extend([CERTIFICATE, KEY].map(str::to_owned));
    }
    all
}

/// Checks the Secrets of a spec. For `outdated`, a member whose Pod does not match the spec, also
/// asks the API server whether it would accept the new Pod.
///
/// # Errors
/// The first problem that was found.
pub async fn check(
    client: &Client,
    context: &Context<'_>,
    files: &NodeFiles,
    outdated: Option<&MemberName>,
) -> Result<(), PreflightError> {
    let first = MemberName::new(context.name, 0);
    let member = outdated.unwrap_or(&first);
    let pod: Pod = serde_json::from_value(pod::pod(context, files, member, &Start::Join).body)
        .map_err(|error| PreflightError::RejectedPod(Box::new(kube::Error::SerdeError(error))))?;
    let secrets: Api<Secret> = Api::namespaced(client.clone(), context.namespace);
    for (name, keys) in provided_secrets(context, member, &pod) {
        let data = match secrets.get_opt(&name).await {
            Ok(Some(secret)) => secret.data.unwrap_or_default(),
            Ok(None) => return Err(PreflightError::MissingSecret(name)),
            Err(error) => {
                let source = Box::new(error);
                return Err(PreflightError::Unreadable { name, source });
            }
        };
        if let Some(key) = keys.into_iter().find(|key| !data.contains_key(key)) {
            return Err(PreflightError::MissingKey { name, key });
        }
    }
    if outdated.is_none() {
        return Ok(());
    }
    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let pods: Api<Pod> = Api::namespaced(client.clone(), context.namespace);
    match pods.create(&dry_run, &pod).await {
        Ok(_) => Ok(()),
        // The old Pod still has the name and its share of a quota. The API server checks both after
        // the Pod's validity.
        Err(kube::Error::Api(status))
            if status.code == 409 || status.message.contains("exceeded quota") =>
        {
            Ok(())
        }
        Err(error) => Err(PreflightError::RejectedPod(Box::new(error))),
    }
}

/// Returns the result of a preflight Pod.
pub fn result(pod: &Pod) -> Preflight {
    let container = observe::node_container(pod);
    let exit = container.and_then(|one| one.state.as_ref()?.terminated.as_ref());
    if exit.is_some_and(|exit| exit.exit_code == 0) {
        return Preflight::Passed;
    }
    match (
        container.and_then(observe::last_words),
        observe::parse_pod(pod).trouble,
    ) {
        (Some(error), _) => Preflight::Failed(format!("the node rejects this spec: {error}")),
        (None, Some(trouble)) => {
            Preflight::Failed(format!("a Pod of this spec cannot start: {trouble}"))
        }
        (None, None) => Preflight::Running,
    }
}

/// Whether a preflight Pod has ended without a result. After an error it would restart.
pub fn was_evicted(pod: &Pod) -> bool {
    observe::parse_pod(pod).ended && result(pod) != Preflight::Passed
}

#[cfg(test)]
mod tests {
    use carillon_crds::CarillonCluster;
    use serde_json::json;

    use super::*;
    use crate::build::config;

    #[test]
    fn all_secrets_of_the_spec_are_required_with_their_keys() {
        let cluster = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "CarillonCluster",
            "metadata": {"name": "chat"},
            "spec": {
                "version": "0.3.0",
                "storage": {"size": "1Gi"},
                "tls": {"servingCertificate": {"secret": {"name": "serving"}}},
                "auth": {"jwks": {"name": "auth", "key": "a"}, "apiKeys": {"name": "auth", "key": "b"}},
                "media": {"store": "s3://chat/media", "secret": {"name": "media"}},
                "cold": {"store": "s3://chat/cold", "secret": {"name": "cold"}},
            },
        });
        let cluster: CarillonCluster = serde_json::from_value(cluster).expect("valid");
        let context = Context {
            cluster: &cluster,
            name: "chat",
            namespace: "prod",
            version: "0.3.0".to_owned(),
            image: "node".to_owned(),
        };
        let (files, member) = (config::files(&context), MemberName::new("chat", 0));
        let pod = pod::pod(&context, &files.expect("TOML"), &member, &Start::Join);
        let pod = serde_json::from_value(pod.body).expect("a Pod");
        let expected = json!({
            "auth": ["a", "b"],
            "cold": [],
            "media": ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
            "serving": ["tls.crt", "tls.key"],
        });
        assert_eq!(json!(provided_secrets(&context, &member, &pod)), expected);
    }
}
