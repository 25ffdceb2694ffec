//! Decides which spec the operator uses (decision 0022). Pure.
//!
//! A mistake in a spec must not stop the repair of a running cluster. The *preflight* checks that
//! Pods of a spec can start, and tries its new object stores.
//!
//! The status has earlier specs, so that they outlive the operator and all Pods. The *last valid* spec
//! replaces an invalid one. The module `revisions` has those that members run.

use carillon_crds::limits::{SPEC_BYTES_MAX, SPEC_VALUES_MAX};
use carillon_crds::validate::validate;
use carillon_crds::{ImCluster, ImClusterSpec, ImClusterStatus};
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::build::stores;
use crate::observe::Kubernetes;

/// On an ImCluster: the preflight tries no store. A Pod without sidecars may be unable to reach one.
const SKIP_STORE_CHECK_ANNOTATION: &str = "carillon.dev/skip-store-check";

/// An ImCluster with any spec. The spec stays text, which takes far less memory than its values.
#[derive(Resource, Deserialize, Clone, Debug)]
#[resource(inherit = ImCluster)]
pub struct StoredCluster {
    pub metadata: ObjectMeta,
    /// `None` if it is too large.
    #[serde(default, deserialize_with = "small_json")]
    spec: Option<String>,
    pub status: Option<ImClusterStatus>,
}

fn count_values(value: &Value) -> usize {
    match value {
        Value::Array(all) => 1 + all.iter().map(count_values).sum::<usize>(),
        Value::Object(all) => 1 + all.values().map(count_values).sum::<usize>(),
        _ => 1,
    }
}

fn small_json<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    // The filter of the API client, `size_limits`, has replaced a very large spec with null.
    let spec = Option::<Value>::deserialize(deserializer)?;
    let spec = spec.filter(|spec| count_values(spec) <= SPEC_VALUES_MAX);
    let text = spec.map(|spec| spec.to_string());
    Ok(text.filter(|text| text.len() <= SPEC_BYTES_MAX))
}

pub fn parse(text: &str) -> Option<ImClusterSpec> {
    serde_json::from_str(text).ok()
}

impl StoredCluster {
    /// Returns the ImCluster with this spec in place of its own.
    pub fn with_spec(&self, spec: ImClusterSpec) -> ImCluster {
        ImCluster {
            metadata: self.metadata.clone(),
            spec,
            status: self.status.clone(),
        }
    }

    fn spec(&self) -> Result<ImClusterSpec, String> {
        let text = self.spec.as_ref().ok_or_else(|| {
            format!(
                "it is too large or nested too deeply; a spec may have {} KiB and \
                 {SPEC_VALUES_MAX} values",
                SPEC_BYTES_MAX >> 10
            )
        })?;
        serde_json::from_str(text).map_err(|error| format!("spec: {error}"))
    }

    /// Returns the ImCluster with its own spec if that is readable, valid or not.
    /// Otherwise it has the last valid spec.
    pub fn readable(&self) -> Option<ImCluster> {
        let own = self.spec().ok().map(|spec| self.with_spec(spec));
        own.or_else(|| self.last_valid())
    }

    /// Returns the ImCluster with its own spec.
    ///
    /// # Errors
    /// What is wrong with the spec.
    pub fn valid(&self) -> Result<ImCluster, String> {
        let cluster = self.with_spec(self.spec()?);
        let mistakes: Vec<_> = validate(&cluster).iter().map(ToString::to_string).collect();
        if mistakes.is_empty() {
            Ok(cluster)
        } else {
            Err(mistakes.join("; "))
        }
    }

    /// Returns the ImCluster with its last valid spec. Pauses and the deletion policy protect data,
    /// so they come from its own spec. So does the hibernation, which no mistake may end or prevent.
    pub fn last_valid(&self) -> Option<ImCluster> {
        let mut spec = parse(self.status.as_ref()?.last_valid_spec.as_ref()?)?;
        if let Ok(own) = self.spec() {
            spec.paused = own.paused;
            spec.hibernated = own.hibernated;
            spec.update_strategy.paused = own.update_strategy.paused;
            spec.deletion_policy = own.deletion_policy;
        }
        Some(self.with_spec(spec))
    }
}

fn of_pods(kubernetes: &Kubernetes) -> impl Iterator<Item = ImClusterSpec> {
    let specs = kubernetes.specs.values();
    specs.filter_map(|(spec, _)| parse(spec))
}

/// Returns the spec with only the stores that the preflight must try, if there are any. A Pod gets
/// only stores that have passed.
pub fn unchecked_stores(cluster: &ImCluster, kubernetes: &Kubernetes) -> Option<ImClusterSpec> {
    let skips = cluster.annotations().get(SKIP_STORE_CHECK_ANNOTATION);
    if skips.is_some_and(|value| value == "true") {
        return None;
    }
    let status = cluster.status.as_ref();
    let good = status.and_then(|status| parse(status.last_good_spec.as_ref()?));
    let used: Vec<ImClusterSpec> = of_pods(kubernetes).chain(good).collect();
    stores::only_new(&cluster.spec, &used)
}
