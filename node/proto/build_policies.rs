//! Turns the `// policy:` lines of the `.proto` files into Rust. src/policy.rs describes them.

use std::error::Error;
use std::fmt::Write as _;

use protox::prost_reflect::{DescriptorPool, MethodDescriptor};

/// Returns an array with the path and the `Policy` of each public method.
pub fn generate(contract: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut rows = String::new();
    for service in contract.services() {
        if service.package_name() == "carillon.internal.v1" {
            continue;
        }
        let source = std::fs::read_to_string(format!("proto/{}", service.parent_file().name()))?;
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let fields = fields(&method, &source).ok_or_else(|| {
                format!("{path} needs one valid `// policy:` line; see node/proto/src/policy.rs")
            })?;
            writeln!(rows, "({path:?}, Policy {{ {fields} ..DEFAULTS }}),")?;
        }
    }
    Ok(format!("[{rows}]"))
}

/// The fields of a method's `Policy`. The compiler rejects repeated keys and unknown variants.
fn fields(method: &MethodDescriptor, source: &str) -> Option<String> {
    let (_, rest) = source.split_once(&format!("  rpc {}(", method.name()))?;
    let declaration = rest.split("  rpc ").next()?;
    let (_, rest) = declaration.split_once("// policy:")?;
    let line = rest.lines().next()?;
    if rest.contains("// policy:") || !line.contains(" audit=") || !line.contains(" console=") {
        return None;
    }
    let fields = line.split_whitespace().map(|word| {
        let (key, value) = word.split_once('=')?;
        let list: Vec<_> = value.split(',').filter(|item| *item != "none").collect();
        Some(match key {
            "audit" => format!("audit: AuditClass::{value},"),
            "content" => format!("content: Content::{value},"),
            "quota" => format!("quota: Quota::{value},"),
            "exempt" => format!("exempt: Exempt::{value},"),
            "rights" => format!("rights: Rights::{value},"),
            "console" | "subjects" => format!("{key}: &{list:?},"),
            _ => return None,
        })
    });
    fields.collect()
}
