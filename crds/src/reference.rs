//! Generates the reference page of a resource from its schema.
//!
//! `docs/reference/im*.md` are the output of [`reference`]. A test fails if they are outdated.

use std::fmt::Write as _;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};

/// The page of a resource, in Markdown.
pub fn reference(crd: CustomResourceDefinition) -> String {
    let names = crd.spec.names;
    let (kind, singular) = (&names.kind, names.kind.to_lowercase());
    let short = names.short_names.iter().flatten().next().unwrap_or(kind);
    let mut page = format!(
        "\
# {kind} reference

This page lists every field of the resource `{kind}`. `cargo run -p carillon-crds --example write_yaml` generates it from the Rust types. `kubectl explain {singular}.spec` shows the same on a cluster. [Kubernetes](../kubernetes/README.md) describes how to use the resource, and there are [examples](../examples/kubernetes).

Fields without a default are optional unless they are marked as required. The API server checks the rules before anything changes, and rejects violations with the message below.
"
    );
    for version in crd.spec.versions {
        let _ = writeln!(
            page,
            "\n## Columns of `kubectl get {short}`\n\n| column | meaning |\n|---|---|"
        );
        for column in version.additional_printer_columns.iter().flatten() {
            let shown = match column.priority {
                Some(1..) => " (`-o wide`)",
                _ => "",
            };
            // Only the column Age has no description.
            let what = column
                .description
                .as_deref()
                .unwrap_or("Time since the resource was created.");
            let _ = writeln!(page, "| {}{shown} | {} |", column.name, cell(what));
        }

        let schema = version.schema.and_then(|schema| schema.open_api_v3_schema);
        let parts = schema.and_then(|schema| schema.properties);
        for part in ["spec", "status"] {
            if let Some(schema) = parts.as_ref().and_then(|parts| parts.get(part)) {
                object(&mut page, part, schema);
            }
        }
    }
    page
}

/// Writes a section for an object, followed by a section for each object in it.
fn object(page: &mut String, path: &str, schema: &JSONSchemaProps) {
    // Writing to a `String` cannot fail, so this file ignores the results.
    let _ = writeln!(page, "\n## {path}\n");
    if let Some(what) = &schema.description {
        let _ = writeln!(page, "{}\n", cell(what));
    }
    let _ = writeln!(
        page,
        "| field | type | default | meaning |\n|---|---|---|---|"
    );

    let fields = schema.properties.iter().flatten();
    for (name, field) in fields.clone() {
        let required = schema.required.iter().flatten().any(|field| field == name);
        let default = match &field.default {
            Some(value) => format!("`{}`", value.0),
            None if required => "required".to_owned(),
            None => String::new(),
        };
        let (kind, what) = (
            kind(field),
            field.description.as_deref().unwrap_or_default(),
        );
        let _ = writeln!(page, "| `{name}` | {kind} | {default} | {} |", cell(what));
    }

    rules(page, schema);
    for (name, field) in fields {
        let (inner, path) = match &field.items {
            Some(JSONSchemaPropsOrArray::Schema(items)) => (&**items, format!("{path}.{name}[]")),
            _ => (field, format!("{path}.{name}")),
        };
        if inner.properties.as_ref().is_some_and(|all| !all.is_empty()) {
            object(page, &path, inner);
        }
    }
}

/// Writes the validation rules of an object, as the messages of the API server.
fn rules(page: &mut String, schema: &JSONSchemaProps) {
    let rules = schema.x_kubernetes_validations.iter().flatten();
    let words: Vec<&str> = rules.filter_map(|rule| rule.message.as_deref()).collect();
    if words.is_empty() {
        return;
    }
    let _ = writeln!(page, "\nRules:\n");
    for word in words {
        let _ = writeln!(page, "- {}", cell(word));
    }
}

/// Returns the type of a value with its bounds.
fn kind(schema: &JSONSchemaProps) -> String {
    if schema.x_kubernetes_int_or_string == Some(true) {
        return "quantity".to_owned();
    }
    let named = schema.type_.as_deref().unwrap_or("anything");
    match named {
        "array" => match &schema.items {
            Some(JSONSchemaPropsOrArray::Schema(items)) => format!("list of {}", kind(items)),
            _ => "list".to_owned(),
        },
        "object" => match &schema.additional_properties {
            Some(JSONSchemaPropsOrBool::Schema(values)) => format!("map to {}", kind(values)),
            _ => named.to_owned(),
        },
        "string" => match &schema.enum_ {
            Some(values) => {
                let values = values.iter().map(|value| match value.0.as_str() {
                    Some(text) => format!("`{text}`"),
                    None => format!("`{}`", value.0),
                });
                values.collect::<Vec<_>>().join(", ")
            }
            None => named.to_owned(),
        },
        "integer" | "number" => match (schema.minimum, schema.maximum) {
            (Some(min), Some(max)) => format!("{named}, {min} to {max}"),
            (Some(min), None) => format!("{named}, at least {min}"),
            (None, Some(max)) => format!("{named}, at most {max}"),
            (None, None) => named.to_owned(),
        },
        _ => named.to_owned(),
    }
}

/// Escapes a text for a table cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('\n', " ")
}
