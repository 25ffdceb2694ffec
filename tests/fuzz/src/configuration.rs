//! The configuration file of a node.

use std::fs;

use carillon_config::{Config, ConfigError, Mode};

use crate::input::repository_file;

/// Size of the disk and the memory to which a valid configuration is fitted.
const DISK_BYTES: u64 = 1 << 30;

/// A file causes an error, never a panic. It is accepted if its values reach their checks.
pub fn run(input: &[u8]) -> bool {
    // The node would read any path that the fuzzer invents.
    if String::from_utf8_lossy(input).contains("zones_file") {
        return false;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("node.toml");
    fs::write(&path, input).expect("a file");
    for mode in [Mode::Development, Mode::Production] {
        match Config::load(&path, mode) {
            Ok(mut config) => {
                config.fit(DISK_BYTES);
                config.fit_memory(DISK_BYTES);
                config.initial_shards(config.initial_peers.len());
                config.node_info("identity");
            }
            Err(ConfigError::Read { .. }) => return false,
            Err(ConfigError::Invalid { .. } | ConfigError::ZonesMissing(_)) => {}
        }
    }
    true
}

/// Returns the example of the reference page, each time with one section and its defaults.
pub fn seeds() -> Vec<Vec<u8>> {
    let page = repository_file("docs/reference/configuration.md");
    let example = page.split("```toml\n").nth(1).expect("an example");
    let example = example.split("```").next().unwrap_or_default();
    let mut seeds = vec![repository_file("docs/examples/auth/node.toml").into_bytes()];
    for section in page.split("\n## `").skip(1) {
        let heading = section.split('`').next().unwrap_or_default();
        if !example.contains(heading) {
            let table = section.lines().skip_while(|line| !line.starts_with('|'));
            let rows = table.take_while(|line| line.starts_with('|'));
            let fields: String = rows.filter_map(field).collect();
            seeds.push(format!("{example}{heading}\n{fields}").into_bytes());
        }
    }
    seeds
}

/// Converts a row of the page to a line of TOML, if its field is required or has a default.
fn field(row: &str) -> Option<String> {
    let (name, rest) = row.strip_prefix("| `")?.split_once("` | ")?;
    let default = rest
        .strip_prefix('`')
        .and_then(|rest| rest.split('`').next());
    let value = match (name, default) {
        (_, Some(toml)) if toml.starts_with(['[', '"']) => toml.to_owned(),
        // Numbers, too: the node converts texts, because environment variables are texts.
        (_, Some(text)) => format!("'{text}'"),
        _ if !rest.starts_with("required") => return None,
        ("store", _) => "'s3://bucket/prefix'".to_owned(),
        ("url", _) => "'https://a.example/hook'".to_owned(),
        ("peers", _) => "['a.example:7501']".to_owned(),
        _ => "'text'".to_owned(),
    };
    Some(format!("{name} = {value}\n"))
}
