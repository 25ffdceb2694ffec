//! The generated CustomResourceDefinition: up to date, complete descriptions, and a valid
//! structural schema.

use carillon_crds::ImCluster;
use kube::CustomResourceExt;
use serde_json::Value;

fn schema() -> Value {
    let crd = serde_json::to_value(ImCluster::crd()).expect("definition converts to JSON");
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone()
}

/// The schemas of all resources.
fn schemas() -> [Value; 4] {
    carillon_crds::definitions().map(|crd| {
        let crd = serde_json::to_value(crd).expect("definition converts to JSON");
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone()
    })
}

#[test]
fn committed_definitions_and_references_are_current() {
    for crd in carillon_crds::definitions() {
        let name = crd.spec.names.kind.to_lowercase();
        let yaml = serde_norway::to_string(&crd).expect("definition converts to YAML");
        let reference = carillon_crds::reference::reference(crd);
        for (path, generated) in [
            (format!("{name}.yaml"), yaml),
            (format!("../docs/reference/{name}.md"), reference),
        ] {
            assert!(
                std::fs::read_to_string(&path).is_ok_and(|committed| committed == generated),
                "{path} is outdated; run cargo run -p carillon-crds --example write_yaml"
            );
        }
    }
}

/// Lists duration defaults that do not match the pattern of their field. An API server rejects such
/// a definition.
fn long_defaults(schema: &Value, path: &str, found: &mut Vec<String>) {
    const SECONDS_DIGITS_MAX: usize = 9;
    if let Some(properties) = schema["properties"].as_object() {
        for (name, property) in properties {
            let path = format!("{path}.{name}");
            let is_duration = property["pattern"]
                .as_str()
                .is_some_and(|pattern| pattern.contains("(m|h)"));
            let default = property["default"].as_str().filter(|_| is_duration);
            let fits = |default: &str| {
                default.strip_suffix('s').is_some_and(|digits| {
                    (1..=SECONDS_DIGITS_MAX).contains(&digits.len())
                        && digits.bytes().all(|digit| digit.is_ascii_digit())
                })
            };
            if default.is_some_and(|default| !fits(default)) {
                found.push(path.clone());
            }
            long_defaults(property, &path, found);
        }
    }
}

#[test]
fn duration_defaults_match_their_pattern() {
    let mut found = Vec::new();
    long_defaults(&schema()["properties"]["spec"], "spec", &mut found);
    assert_eq!(found, Vec::<String>::new());
}

/// Lists patterns and rules for durations that do not know days.
fn without_days(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for inner in fields.values() {
                without_days(inner, found);
            }
        }
        Value::Array(items) => {
            for inner in items {
                without_days(inner, found);
            }
        }
        Value::String(text) => {
            let is_pattern = text.contains("(m|h)") && !text.contains("}d|");
            let calls = text.matches("duration(").count();
            if is_pattern || calls > text.matches(".find('[^d]*$')").count() {
                found.push(text.clone());
            }
        }
        _ => {}
    }
}

#[test]
fn all_durations_accept_days() {
    let mut found = Vec::new();
    for schema in schemas() {
        without_days(&schema, &mut found);
    }
    assert_eq!(found, Vec::<String>::new(), "use crds/src/duration.rs");
}

/// Whether a field belongs to a type of Kubernetes, whose description we cannot change.
fn is_foreign(path: &str) -> bool {
    path.contains(".tolerations[]") || path.contains(".conditions[]")
}

fn undescribed(schema: &Value, path: &str, found: &mut Vec<String>) {
    if let Some(properties) = schema["properties"].as_object() {
        for (name, property) in properties {
            let path = format!("{path}.{name}");
            let described = property["description"]
                .as_str()
                .is_some_and(|text| text.len() > 5);
            if !described && !is_foreign(&path) {
                found.push(path.clone());
            }
            undescribed(property, &path, found);
        }
    }
    if schema["items"].is_object() {
        undescribed(&schema["items"], &format!("{path}[]"), found);
    }
}

#[test]
fn every_field_has_a_description() {
    let mut found = Vec::new();
    for schema in schemas() {
        undescribed(&schema["properties"]["spec"], "spec", &mut found);
        undescribed(&schema["properties"]["status"], "status", &mut found);
    }
    assert_eq!(found, Vec::<String>::new());
}

/// Lists keywords that a structural schema of Kubernetes must not have.
fn unstructural(schema: &Value, path: &str, found: &mut Vec<String>) {
    for word in [
        "$ref",
        "oneOf",
        "anyOf",
        "allOf",
        "not",
        "const",
        "definitions",
    ] {
        if !schema[word].is_null() {
            found.push(format!("{path}: {word}"));
        }
    }
    let typed = schema["type"].is_string()
        || schema["x-kubernetes-int-or-string"] == true
        || schema["x-kubernetes-preserve-unknown-fields"] == true;
    if !typed {
        found.push(format!("{path}: no type"));
    }
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        unstructural(property, &format!("{path}.{name}"), found);
    }
    for inner in ["items", "additionalProperties"] {
        if schema[inner].is_object() {
            unstructural(&schema[inner], &format!("{path}.{inner}"), found);
        }
    }
}

#[test]
fn schema_is_structural() {
    let mut found = Vec::new();
    for schema in schemas() {
        unstructural(&schema, "", &mut found);
    }
    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn crd_names_columns_and_subresources_match_documentation() {
    let crd = serde_json::to_value(ImCluster::crd()).expect("definition converts to JSON");
    assert_eq!(crd["metadata"]["name"], "imclusters.carillon.dev");
    assert_eq!(crd["spec"]["names"]["shortNames"][0], "imc");
    assert_eq!(crd["spec"]["names"]["categories"][0], "carillon");
    let version = &crd["spec"]["versions"][0];
    assert_eq!(version["name"], "v1alpha1");
    assert!(version["subresources"]["status"].is_object());
    assert_eq!(
        version["subresources"]["scale"]["specReplicasPath"],
        ".spec.nodes"
    );
    let columns: Vec<&str> = version["additionalPrinterColumns"]
        .as_array()
        .expect("definition has columns")
        .iter()
        .filter_map(|column| column["name"].as_str())
        .collect();
    assert_eq!(
        columns,
        [
            "Nodes",
            "Ready",
            "Shards",
            "Version",
            "Available",
            "Reason",
            "Age",
            "Role",
            "Lag",
            "Moving",
            "Operation"
        ]
    );
}

/// A spec with only its required fields gets the same defaults from the schema as from the Rust
/// types.
#[test]
fn schema_and_type_defaults_agree() {
    let least = serde_json::json!({"version": "0.3.0", "storage": {"size": "1Gi"}});
    let spec: carillon_crds::ImClusterSpec =
        serde_json::from_value(least).expect("required fields suffice");
    let typed = serde_json::to_value(&spec).expect("spec converts to JSON");
    let properties = schema()["properties"]["spec"]["properties"].clone();
    for (name, property) in properties.as_object().expect("the spec has fields") {
        if let Some(default) = property.get("default") {
            let of_type = typed
                .get(name)
                .cloned()
                .unwrap_or_else(|| serde_json::json!([]));
            assert_eq!(&of_type, default, "spec.{name}");
        }
    }
    assert_eq!(typed["nodes"], 3);
    assert_eq!(typed["failureReplacement"]["after"], "600s");
}
