//! The OpenAPI description of the JSON calls of `carillon.v1`.
//!
//! It has version 3.0, because several generators do not read 3.1.
//! `tests/compatibility/test_openapi.py` validates it, and compares it with a node.

use std::collections::BTreeSet;

use carillon_proto::errors::{Reason, code_name};
use carillon_proto::json::CONTRACT;
use carillon_proto::{USER_METADATA_KEY, v1};
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value, json};

use crate::comments::comment;
use crate::page;
use crate::reference::short_name;

const PACKAGE: &str = "carillon.v1";
const TIMEOUT_HEADER: &str = "connect-timeout-ms";
const INTRODUCTION: &str = "\
The JSON calls of a node's web port. Generated from the .proto files by node/proto/tests/docs. \
docs/chat/README.md has the rules across calls.

- Responses leave out fields that are 0, empty or false, and enum values that end in \
`UNSPECIFIED`. Read an absent field as that value, unless its description says that absence differs.
- Integers are JSON numbers. A value beyond 2^53 - 1 is a string; it occurs only where a client \
has sent it.
- Nodes reject requests with unknown fields or enum values (INVALID_REQUEST).
- Newer releases add fields and enum values to responses. Configure your generator to accept them.
- OpenAPI cannot describe the WebSocket at /carillon.v1.Chat/Connect. Its messages are the schemas \
`ClientFrame` and `ServerFrame`. Webhooks post `WebhookBatch` and `ReviewRequest`.";

#[test]
fn openapi_description_is_current() {
    let mut description = description();
    // The order must not depend on the features of serde_json.
    description.sort_all_objects();
    page::assert_current("reference/openapi.json", &format!("{description:#}\n"));
}

fn description() -> Value {
    let (mut paths, mut tags) = (Map::new(), Vec::new());
    for service in CONTRACT.services() {
        if service.package_name() != PACKAGE {
            continue;
        }
        tags.push(json!({"name": service.name()}));
        for method in service.methods() {
            if !method.is_client_streaming() && !method.is_server_streaming() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                paths.insert(path, json!({"post": operation(&method)}));
            }
        }
    }
    json!({
        "openapi": "3.0.3",
        "info": {
            "title": "Carillon",
            "version": "v1",
            "description": INTRODUCTION,
            "license": {"name": env!("CARGO_PKG_LICENSE")},
        },
        "servers": [{"url": "http://127.0.0.1:7801", "description": "`carillon dev`"}],
        // Development mode needs no credential.
        "security": [{"bearer": []}, {}],
        "tags": tags,
        "paths": paths,
        "components": components(),
    })
}

fn operation(method: &MethodDescriptor) -> Value {
    let service = method.parent_service();
    let headers: &[&str] = match service.full_name() {
        v1::chat_server::SERVICE_NAME => &[USER_METADATA_KEY, TIMEOUT_HEADER],
        _ => &[TIMEOUT_HEADER],
    };
    let parameters = headers.iter().map(|name| link("parameters", name));
    let body = |message: MessageDescriptor| json_body(&schema_name(message.full_name()));
    json!({
        "operationId": method.name(),
        "tags": [service.name()],
        "description": comment(&method.parent_file(), method.path()),
        "parameters": parameters.collect::<Vec<_>>(),
        "requestBody": {"required": true, "content": body(method.input())},
        "responses": {
            "200": {"description": "The call succeeded.", "content": body(method.output())},
            "default": link("responses", "Error"),
        },
    })
}

fn components() -> Value {
    let mut schemas = error_schemas();
    let messages = CONTRACT
        .all_messages()
        .filter(|message| message.package_name() == PACKAGE && !message.is_map_entry())
        .map(|message| (schema_name(message.full_name()), message_schema(&message)));
    let enums = CONTRACT
        .all_enums()
        .filter(|values| values.package_name() == PACKAGE)
        .map(|values| (schema_name(values.full_name()), enum_schema(&values)));
    for (name, schema) in messages.chain(enums) {
        assert!(schemas[&name].is_null(), "two types have the name {name}");
        schemas[&name] = schema;
    }
    json!({
        "schemas": schemas,
        "securitySchemes": {"bearer": {
            "type": "http",
            "scheme": "bearer",
            "description": "A user's token, or an API key of your application backend.",
        }},
        "parameters": {
            USER_METADATA_KEY: {
                "name": USER_METADATA_KEY,
                "in": "header",
                "description": "The calling user. Not needed with a user's token.",
                "schema": {"type": "string"},
            },
            TIMEOUT_HEADER: {
                "name": TIMEOUT_HEADER,
                "in": "header",
                "description": "The deadline in milliseconds. More than 60,000 mean 60,000.",
                "schema": {"type": "integer", "minimum": 0},
            },
        },
        "responses": {"Error": {
            "description": "The call failed. Two errors have a text instead of JSON: 403 for a \
                page whose origin is not allowed, and 415 for a wrong content type.",
            "content": json_body("Error"),
        }},
    })
}

/// The error body of the Connect protocol, as `gateway/src/web/errors.rs` writes it.
fn error_schemas() -> Value {
    let codes = Reason::CLIENT.iter().map(|reason| code_name(reason.code()));
    let codes: BTreeSet<_> = codes.map(str::to_lowercase).collect();
    let codes = Vec::from_iter(codes).join(", ");
    let text = |description: &str| json!({"type": "string", "description": description});
    json!({
        "Error": {
            "type": "object",
            "description": "Retry exactly when `details` has a google.rpc.RetryInfo, or is empty.",
            "required": ["code", "message", "details"],
            "properties": {
                "code": text(&format!("The gRPC code, such as {codes}.")),
                "message": text("A human-readable text, which may change."),
                "details": {"type": "array", "items": link("schemas", "ErrorDetail")},
            },
        },
        "ErrorDetail": {
            "type": "object",
            "required": ["type", "value"],
            "properties": {
                "type": text("google.rpc.ErrorInfo or google.rpc.RetryInfo."),
                "value": text("The detail as protobuf, in Base64 without padding."),
                "debug": link("schemas", "ErrorDetailFields"),
            },
        },
        "ErrorDetailFields": {
            "type": "object",
            "description": "The fields of a detail.",
            "properties": {
                "reason": text("ErrorInfo: the stable reason. docs/reference/errors.md lists them."),
                "metadata": {
                    "type": "object",
                    "description": "ErrorInfo: details, such as the name of a limit.",
                    "additionalProperties": {"type": "string"},
                },
                "retry_delay": text("RetryInfo: the time to wait, in seconds, such as \"0.1s\"."),
            },
        },
    })
}

/// No field is required, because JSON leaves out default values.
fn message_schema(message: &MessageDescriptor) -> Value {
    let fields = message.fields();
    let fields = fields.map(|field| (field.name().to_owned(), field_schema(&field)));
    let schema = json!({"type": "object", "properties": fields.collect::<Map<_, _>>()});
    described(schema, &comment(&message.parent_file(), message.path()))
}

fn field_schema(field: &FieldDescriptor) -> Value {
    let schema = match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let values = value_schema(&entry.map_entry_value_field().kind());
            json!({"type": "object", "additionalProperties": values})
        }
        kind if field.is_list() => json!({"type": "array", "items": value_schema(&kind)}),
        // OpenAPI 3.0 ignores a description beside `$ref`.
        kind @ (Kind::Message(_) | Kind::Enum(_)) => json!({"allOf": [value_schema(&kind)]}),
        kind => value_schema(&kind),
    };
    let mut description = comment(&field.parent_file(), field.path());
    // Generators make types that are hard to use from `oneOf`, so only the text has this rule.
    match field.containing_oneof() {
        Some(_) if field.field_descriptor_proto().proto3_optional() => {
            description += " Absence differs from 0, empty or false.";
        }
        Some(oneof) => {
            let names = oneof.fields().map(|field| format!("`{}`", field.name()));
            let names = names.collect::<Vec<_>>().join(", ");
            description +=
                &format!(" At most one of {names} is present, also if it is 0 or empty.");
        }
        None => {}
    }
    described(schema, &description)
}

fn value_schema(kind: &Kind) -> Value {
    match kind {
        Kind::Message(message) => link("schemas", &schema_name(message.full_name())),
        Kind::Enum(values) => link("schemas", &schema_name(values.full_name())),
        Kind::String => json!({"type": "string"}),
        Kind::Bytes => json!({"type": "string", "format": "byte"}),
        Kind::Bool => json!({"type": "boolean"}),
        Kind::Double => json!({"type": "number", "format": "double"}),
        Kind::Int32 => json!({"type": "integer", "format": "int32"}),
        Kind::Int64 => json!({"type": "integer", "format": "int64"}),
        Kind::Uint32 => {
            json!({"type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX})
        }
        Kind::Uint64 => json!({"type": "integer", "format": "int64", "minimum": 0}),
        other => panic!("add the schema of {other:?}"),
    }
}

fn enum_schema(enumeration: &EnumDescriptor) -> Value {
    let file = enumeration.parent_file();
    let mut description = comment(&file, enumeration.path()) + "\n";
    let mut names = Vec::new();
    for value in enumeration.values() {
        names.push(value.name().to_owned());
        let meaning = comment(&file, value.path());
        if !meaning.is_empty() {
            description += &format!("\n- `{}`: {meaning}", value.name());
        }
    }
    described(json!({"type": "string", "enum": names}), &description)
}

fn described(mut schema: Value, description: &str) -> Value {
    if !description.trim().is_empty() {
        schema["description"] = description.trim().into();
    }
    schema
}

/// `DeletionReason` for `carillon.v1.Deletion.Reason`.
fn schema_name(full_name: &str) -> String {
    short_name(full_name).replace('.', "")
}

fn json_body(schema: &str) -> Value {
    json!({"application/json": {"schema": link("schemas", schema)}})
}

fn link(section: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{section}/{name}")})
}
