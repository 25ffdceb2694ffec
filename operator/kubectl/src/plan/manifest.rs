//! Reads an ImCluster from a file, and asks the API server what `kubectl apply` would store.
//!
//! `kubectl carillon plan` needs the spec with its defaults, and without the fields that the file
//! no longer has. A server-side apply removes these by their field manager. A client-side apply
//! compares with an annotation, which this module imitates with a merge patch.

use std::path::Path;

use carillon_cli::failure::{advised, because};
use carillon_operator::specs::StoredCluster;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::Value;

use crate::connect::Connection;

/// The annotation in which a client-side apply stores its file.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Returns the name and the object of the only ImCluster in a file of YAML or JSON.
pub(super) fn read(path: &Path) -> anyhow::Result<(String, Value)> {
    let text = if path == Path::new("-") {
        std::io::read_to_string(std::io::stdin())
    } else {
        std::fs::read_to_string(path)
    };
    let what = format!("cannot read {}", path.display());
    let text = text.map_err(|error| because(error, what.clone(), "check the name of the file"))?;
    parse(&text).map_err(|why| advised(format!("{what}: {why}"), "correct the file"))
}

fn parse(text: &str) -> Result<(String, Value), String> {
    let mut all: Vec<Value> =
        serde_saphyr::from_multiple(text).map_err(|error| error.to_string())?;
    all.retain(|object| object["kind"] == "ImCluster");
    let [object] = <[Value; 1]>::try_from(all)
        .map_err(|all| format!("it must have one ImCluster, and has {}", all.len()))?;
    let name = object["metadata"]["name"].as_str().map(str::to_owned);
    Ok((name.ok_or("its ImCluster has no metadata.name")?, object))
}

/// Makes a merge patch remove the fields that only the last applied file had.
fn remove_dropped(patch: &mut Value, last: &Value) {
    let (Value::Object(patch), Value::Object(last)) = (patch, last) else {
        return;
    };
    for (field, before) in last {
        // A missing field becomes null, which removes it. An object in both is compared in turn.
        remove_dropped(patch.entry(field).or_insert(Value::Null), before);
    }
}

/// Returns the ImCluster as it would be stored, and whether it exists now. The dry run applies the
/// file in the way of the last change, so that it removes the same fields.
pub(super) async fn dry_run(
    connection: &Connection,
    name: &str,
    mut object: Value,
) -> anyhow::Result<(StoredCluster, bool)> {
    let clusters = connection.all::<StoredCluster>();
    let explained = |error| connection.explained(name, error);
    let current = clusters.get_opt(name).await.map_err(explained)?;
    // The manager of a server-side apply, if one has written the object. Entries of subresources,
    // such as the operator's status, do not count. Only an apply can create a missing object.
    let applier = match &current {
        // The default manager of `kubectl apply --server-side`.
        None => Some("kubectl".to_owned()),
        Some(current) => current.managed_fields().iter().find_map(|entry| {
            let is_whole = entry.subresource.as_deref().unwrap_or_default().is_empty();
            let applies = is_whole && entry.operation.as_deref() == Some("Apply");
            entry.manager.clone().filter(|_| applies)
        }),
    };
    let (params, patch) = match applier {
        // `force` takes over fields that others have changed since, instead of failing on a
        // conflict.
        Some(manager) => (PatchParams::apply(&manager).force(), Patch::Apply(object)),
        None => {
            // A client-side apply. Without a readable annotation, no field counts as dropped.
            let last = current.as_ref().and_then(|current| {
                serde_json::from_str::<Value>(current.annotations().get(LAST_APPLIED)?).ok()
            });
            remove_dropped(&mut object["spec"], &last.unwrap_or_default()["spec"]);
            (PatchParams::default(), Patch::Merge(object))
        }
    };
    let params = params.dry_run().validation_strict();
    let mut stored = clusters.patch(name, &params, &patch).await;
    // The API server quotes the whole object before it names an unknown field.
    if let Err(kube::Error::Api(status)) = &mut stored
        && let Some(start) = status.message.rfind("strict decoding error")
    {
        status.message.drain(..start);
    }
    Ok((stored.map_err(explained)?, current.is_some()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn file_must_have_one_cluster_among_its_documents() {
        let cluster = "kind: ImCluster\nmetadata: {name: chat}\nspec: {nodes: 5}\n";
        let (name, object) = parse(&format!("kind: Secret\n---\n{cluster}")).expect("valid");
        assert_eq!(
            (name.as_str(), &object["spec"]),
            ("chat", &json!({"nodes": 5}))
        );
        assert!(parse(&format!("{cluster}---\n{cluster}")).is_err());
    }

    #[test]
    fn fields_that_the_file_has_dropped_are_removed() {
        let mut patch = json!({"nodes": 5, "placement": {"rules": []}});
        let last = json!({"nodes": 3, "shards": 6, "placement": {"rules": [1], "splitting": {}}});
        remove_dropped(&mut patch, &last);
        let placement = json!({"rules": [], "splitting": null});
        assert_eq!(
            patch,
            json!({"nodes": 5, "shards": null, "placement": placement})
        );
    }
}
