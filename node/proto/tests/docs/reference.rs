//! The references of the client API and the admin API: every call, message and field.

use std::collections::BTreeMap;

use carillon_proto::json::CONTRACT;
use carillon_proto::methods::Method;
use carillon_proto::policy::Quota;
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, ServiceDescriptor};

use crate::comments::comment;
use crate::page;

#[test]
fn client_api_reference_is_current() {
    let head = "# API reference\n\nEvery call and field of `carillon.v1`. \
        [Chat API](../chat/README.md) has the rules across calls, and other pages have the \
        [errors](errors.md) and the [limits](limits.md). [JSON](../sdks/http.md) uses the same \
        names, and [openapi.json](openapi.json) describes it for generators.\n\n\
        Each field states its limits. Parentheses have the error that a violation causes: its \
        code, its reason, and the name of the limit.";
    page::assert_current("reference/api.md", &reference(head, "carillon.v1"));
}

#[test]
fn admin_api_reference_is_current() {
    let head = "# Admin API reference\n\nEvery call and field of `carillon.admin.v1`. \
        `carillon admin` uses these calls, and `-o json` prints their responses. \
        [Operations](../operate/README.md) describes the tasks.";
    let expected = reference(head, "carillon.admin.v1");
    page::assert_current("reference/admin-api.md", &expected);
}

fn reference(head: &str, package: &str) -> String {
    let mut types = BTreeMap::new();
    for message in CONTRACT.all_messages() {
        if message.package_name() == package && !message.is_map_entry() {
            types.insert(message.full_name().to_owned(), message_section(&message));
        }
    }
    for enumeration in CONTRACT.all_enums() {
        if enumeration.package_name() == package {
            let name = enumeration.full_name().to_owned();
            types.insert(name, enum_section(&enumeration));
        }
    }
    // The type of an option is in no request or response.
    types.retain(|name, _| !short_name(name).starts_with("MethodPolicy"));
    let services: String = CONTRACT
        .services()
        .filter(|service| service.package_name() == package)
        .map(|service| service_section(&service))
        .collect();
    let types: String = types.into_values().collect();
    format!(
        "{head}\n\n<!-- Generated from the .proto files by node/proto/tests/docs. -->\n\
         {services}\n## Types\n{types}"
    )
}

fn service_section(service: &ServiceDescriptor) -> String {
    let file = service.parent_file();
    let rows = service.methods().map(|method| {
        let stream = |is_stream| if is_stream { "stream of " } else { "" };
        let messages = format!(
            "{}{} → {}{}",
            stream(method.is_client_streaming()),
            link(method.input().full_name()),
            stream(method.is_server_streaming()),
            link(method.output().full_name())
        );
        let path = format!("/{}/{}", service.full_name(), method.name());
        let properties = properties(Method::at(&path).expect("a method of the API"));
        let description = comment(&file, method.path());
        [
            format!("`{}`", method.name()),
            messages,
            description,
            properties,
        ]
    });
    let heading = format!("## Service {}", service.name());
    let columns = ["call", "request → response", "description", "properties"];
    section(&heading, &comment(&file, service.path()), columns, rows)
}

fn properties(method: &Method) -> String {
    let service = method.descriptor().parent_service();
    let is_client_api = service.package_name() == "carillon.v1";
    let is_chat = service.full_name() == carillon_proto::methods::CHAT;
    let all = [
        (method.is_read(), "only reads"),
        (
            is_client_api && method.works_on_standby(),
            "works on a standby",
        ),
        (
            is_chat && method.quota() == Quota::Sends,
            "rate limit of sends",
        ),
        (
            is_chat && method.quota() == Quota::Calls,
            "rate limit of calls",
        ),
    ];
    let texts = all
        .iter()
        .filter(|(holds, _)| *holds)
        .map(|(_, text)| *text);
    texts.collect::<Vec<_>>().join(", ")
}

fn message_section(message: &MessageDescriptor) -> String {
    let file = message.parent_file();
    let rows = message.fields().map(|field| {
        let description = comment(&file, field.path());
        [
            format!("`{}`", field.name()),
            field_type(&field),
            description,
        ]
    });
    let heading = format!("### {}", short_name(message.full_name()));
    let columns = ["field", "type", "description"];
    section(&heading, &comment(&file, message.path()), columns, rows)
}

fn enum_section(enumeration: &EnumDescriptor) -> String {
    let file = enumeration.parent_file();
    let rows = enumeration
        .values()
        .map(|value| [format!("`{}`", value.name()), comment(&file, value.path())]);
    let heading = format!("### {}", short_name(enumeration.full_name()));
    let description = comment(&file, enumeration.path());
    section(&heading, &description, ["value", "description"], rows)
}

fn section<const N: usize>(
    heading: &str,
    description: &str,
    columns: [&str; N],
    rows: impl ExactSizeIterator<Item = [String; N]>,
) -> String {
    let mut text = format!("\n{heading}\n\n");
    if !description.is_empty() {
        text += &format!("{description}\n\n");
    }
    if rows.len() == 0 {
        return text + "No fields.\n";
    }
    text += &format!("| {} |\n{}|\n", columns.join(" | "), "|---".repeat(N));
    for row in rows {
        let cells = row.map(|cell| cell.replace('|', "\\|"));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

fn field_type(field: &FieldDescriptor) -> String {
    let name = match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let (key, value) = (entry.map_entry_key_field(), entry.map_entry_value_field());
            format!("map from {} to {}", field_type(&key), field_type(&value))
        }
        Kind::Message(message) => link(message.full_name()),
        Kind::Enum(enumeration) => link(enumeration.full_name()),
        scalar => format!("{scalar:?}"),
    };
    match field.containing_oneof() {
        Some(_) if field.field_descriptor_proto().proto3_optional() => format!("optional {name}"),
        Some(oneof) => format!("{name}, one of `{}`", oneof.name()),
        None if field.is_list() => format!("list of {name}"),
        None => name,
    }
}

/// The name of a type without its package.
fn short_name(full_name: &str) -> &str {
    let (_, name) = full_name
        .split_once(".v1.")
        .expect("a type of the contract");
    name
}

fn link(full_name: &str) -> String {
    let name = short_name(full_name);
    format!("[{name}](#{})", name.replace('.', "").to_lowercase())
}
