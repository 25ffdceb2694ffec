//! Turns the `policy` options of the methods into Rust. src/policy.rs describes them.
//!
//! A policy says how a method is audited and limited, and who may call it. build.rs writes the
//! result to a file that the crate includes. A public method without a policy fails the build, so
//! that none goes unaudited by mistake. A row looks like this:
//!
//! ```text
//! ("/carillon.v1.Backend/BanUser", Policy { audit: AuditClass::Strict, … }),
//! ```

use std::error::Error;
use std::fmt::Write as _;

use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use protox::prost_reflect::{DescriptorPool, Kind, MethodDescriptor, ReflectMessage as _, Value};

/// Returns an array with the path and the `Policy` of each public method.
pub fn generate(contract: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut rows = String::new();
    for service in contract.services() {
        if service.package_name() == "carillon.internal.v1" {
            continue;
        }
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let fields = fields(&method).ok_or_else(|| {
                format!("{path} needs `option (policy)` with `audit`; see node/proto/src/policy.rs")
            })?;
            writeln!(rows, "({path:?}, Policy {{ {fields} }}),")?;
        }
    }
    Ok(format!("[{rows}]"))
}

/// The fields of a method's `Policy`.
/// `None` if the method has no policy with `audit`, or a field is neither a list nor an enum.
fn fields(method: &MethodDescriptor) -> Option<String> {
    let contract = method.parent_pool();
    let name = format!("{}.policy", method.parent_file().package_name());
    let options = method.options();
    let option = options.get_extension(&contract.get_extension_by_name(&name)?);
    let policy = option.as_message()?;
    if !policy.has_field_by_name("audit") {
        return None;
    }
    // The option of the admin API has only some of these fields. The others get their defaults.
    let all = contract.get_message_by_name("carillon.v1.MethodPolicy")?;
    let mut code = String::new();
    for field in all.fields() {
        let own = policy.descriptor().get_field_by_name(field.name());
        let (kind, value) = match own {
            Some(own) => (own.kind(), policy.get_field(&own).into_owned()),
            None => (field.kind(), Value::default_value_for_field(&field)),
        };
        let value = if let Some(items) = value.as_list() {
            let items: Option<Vec<_>> = items.iter().map(|item| text(item, &kind)).collect();
            format!("&{:?}", items?)
        } else {
            let variant = text(&value, &kind)?.to_upper_camel_case();
            format!("{}::{variant}", kind.as_enum()?.name())
        };
        write!(code, "{}: {value},", field.name()).ok()?;
    }
    Some(code)
}

/// A string as it is, or the short name of an enum value: `agent` for `CONSOLE_ROLE_AGENT`.
fn text(value: &Value, kind: &Kind) -> Option<String> {
    let Kind::Enum(kind) = kind else {
        return value.as_str().map(str::to_owned);
    };
    let value = kind.get_value(value.as_enum_number()?)?;
    let name = value.name().to_lowercase();
    let prefix = format!("{}_", kind.name().to_snake_case());
    name.strip_prefix(&prefix).map(str::to_owned)
}
