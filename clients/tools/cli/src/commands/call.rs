//! `carillon call`: makes any unary call of `carillon.v1`, with JSON in and out.
//!
//! It finds the method in the protobuf descriptors that are compiled in (`CONTRACT`), so a new
//! method needs no code here. Methods of `Chat` act as a user. The other services are for the
//! application backend.

use anyhow::{Context, ensure};
use carillon_client::BackendClient;
use carillon_proto::json::{self, CONTRACT};
use clap::Args;
use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MethodDescriptor};
use serde_json::Value;

use crate::arguments::Cluster;
use crate::commands::api;
use crate::failure::{advised, because};
use crate::output;

/// With more valid names than this, an error lists only the similar ones, if there are any.
const NAMES_LISTED_MAX: usize = 20;
/// Maximum edit distance of a similar name.
const TYPOS_MAX: usize = 2;

#[derive(Debug, Args)]
pub struct CallArguments {
    /// User who acts; not for methods of `Backend` and `Moderation`
    #[arg(long = "as", visible_alias = "user", value_name = "USER")]
    user: Option<String>,
    /// Method, such as ListPins
    method: String,
    /// Request in JSON; `-` for stdin
    #[arg(default_value = "{}", value_name = "JSON")]
    request: String,
}

/// Makes the call, and prints its response.
pub async fn run(arguments: CallArguments, cluster: &Cluster) -> anyhow::Result<()> {
    let method = find_method(&arguments.method)?;
    let name = method.name();
    let text = if arguments.request == "-" {
        std::io::read_to_string(std::io::stdin()).context("cannot read the request from stdin")?
    } else {
        arguments.request
    };
    let request = serde_json::from_str(&text).map_err(|error| {
        let advice = r#"give an object in single quotes, such as '{"conversation_id": "@bob"}'"#;
        because(error, "the request is not JSON", advice)
    })?;
    check_fields(&Kind::Message(method.input()), &request)?;

    let doing = || format!("cannot call {name}");
    let request = DynamicMessage::deserialize(method.input(), request)
        .context("the request is invalid")
        .with_context(doing)?
        .encode_to_vec()
        .into();

    let service = method.parent_service().full_name();
    // The client needs a `&'static str`. The leak is harmless, because the process ends after this
    // call.
    let path = format!("/{service}/{name}").leak();
    let response = if service == "carillon.v1.Chat" {
        let user = arguments.user;
        let user = user.with_context(|| format!("{name} needs a user; add --as USER"))?;
        api(cluster, &user)?.call_encoded(path, request).await
    } else {
        ensure!(
            arguments.user.is_none(),
            "{name} is a call of the application backend, not of a user; remove --as"
        );
        let client = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
        client.call_encoded(path, request).await
    };
    let response = DynamicMessage::decode(method.output(), response.with_context(doing)?)?;
    let response: Value = serde_json::from_slice(&json::write(&response)?)?;
    Ok(output::json(&response)?)
}

/// Returns the unary method with this name, which may begin with its service.
fn find_method(name: &str) -> anyhow::Result<MethodDescriptor> {
    let mut names = Vec::new();
    for service in CONTRACT.services() {
        if service.package_name() != "carillon.v1" {
            continue;
        }
        for method in service.methods() {
            // This also skips `Connect`. No method of this package streams only its requests.
            if method.is_server_streaming() {
                continue;
            }
            if name == method.name() || name == format!("{}.{}", service.name(), method.name()) {
                return Ok(method);
            }
            names.push(method.name().to_owned());
        }
    }
    names.sort();
    Err(unknown("carillon.v1", "unary method", name, &names))
}

/// Checks the fields in `value`. Unlike that of the JSON parser, the error names the field, or the
/// valid names.
fn check_fields(kind: &Kind, value: &Value) -> anyhow::Result<()> {
    match (kind, value) {
        // A repeated field has the kind of its elements.
        (_, Value::Array(items)) => items.iter().try_for_each(|item| check_fields(kind, item)),
        // The keys of a map are data, and no field names.
        (Kind::Message(message), Value::Object(fields)) if !message.is_map_entry() => {
            for (name, value) in fields {
                let field = message.get_field_by_name(name);
                let Some(field) = field.or_else(|| message.get_field_by_json_name(name)) else {
                    let names = message.fields().map(|field| field.name().to_owned());
                    let names: Vec<String> = names.collect();
                    return Err(unknown(message.name(), "field", name, &names));
                };
                check_fields(&field.kind(), value)?;
                // Parses this field alone, so that the error can name it. The recursion comes
                // first, so the innermost invalid field is reported.
                DynamicMessage::deserialize(message.clone(), serde_json::json!({ name: value }))
                    .with_context(|| {
                        format!("the field {name} of {} is invalid", message.name())
                    })?;
            }
            Ok(())
        }
        (Kind::Enum(choices), Value::String(name)) if choices.get_value_by_name(name).is_none() => {
            let names = choices.values().map(|choice| choice.name().to_owned());
            let names: Vec<String> = names.collect();
            Err(unknown(choices.name(), "value", name, &names))
        }
        _ => Ok(()),
    }
}

/// Creates the error for a name that `owner` does not have.
fn unknown(owner: &str, what: &str, name: &str, known: &[String]) -> anyhow::Error {
    let is_similar = |one: &&String| {
        strsim::osa_distance(&one.to_lowercase(), &name.to_lowercase()) <= TYPOS_MAX
    };
    let similar: Vec<&str> = known
        .iter()
        .filter(is_similar)
        .map(String::as_str)
        .collect();
    let advice = if known.is_empty() {
        "remove it".to_owned()
    } else if known.len() > NAMES_LISTED_MAX && !similar.is_empty() {
        format!("use {}", similar.join(" or "))
    } else {
        format!("use one of these: {}", known.join(", "))
    };
    advised(format!("{owner} has no {what} {name:?}"), advice)
}
