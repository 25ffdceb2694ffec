//! Keeps settings from nodes that are too old for them. A node does not start with a setting that it
//! does not know, and the operator also runs nodes of earlier releases.
//!
//! The builder of the configuration writes all settings, and then calls [`remove_newer`] with the
//! release that the Pods will run.

use carillon_operator_plan::versions::Release;
use serde_json::{Map, Value};

/// A setting that the operator writes, and that the oldest supported release does not have.
pub struct NewSetting {
    /// Its name, such as `search.enabled`, or that of a whole section.
    pub name: &'static str,
    /// The first release that has it.
    pub since: Release,
    /// The field of the spec that asks for it; `None` if the operator always sets it. The user
    /// cannot remove such a setting, so it is dropped without advice.
    pub field: Option<&'static str>,
}

/// The test `new_settings_name_their_release` fails if one is missing here.
pub const NEW_SETTINGS: &[NewSetting] = &[
    NewSetting {
        name: "ledger",
        since: Release { major: 0, minor: 5 },
        field: Some("spec.backups.ledger"),
    },
    NewSetting {
        name: "memory_budget_bytes",
        since: Release { major: 0, minor: 5 },
        field: None,
    },
    NewSetting {
        name: "restore.ledger_store",
        since: Release { major: 0, minor: 5 },
        field: Some("spec.restore.ledgerStore"),
    },
    NewSetting {
        name: "restore.omit_ledger",
        since: Release { major: 0, minor: 5 },
        field: Some("spec.restore.omitLedger"),
    },
];

/// Removes the settings that a release does not have. If the spec asks for one, returns what the
/// user must do. With several, it names only the last. An unreadable version keeps all settings.
pub fn remove_newer(
    settings: &mut Map<String, Value>,
    version: &str,
    new_settings: &[NewSetting],
) -> Option<String> {
    let release = Release::parse(version)?;
    let mut advice = None;
    for setting in new_settings
        .iter()
        .filter(|setting| setting.since > release)
    {
        if remove(settings, setting.name).is_some()
            && let Some(field) = setting.field
        {
            let since = setting.since;
            advice = Some(format!(
                "{field} has no effect before release {since}: upgrade the nodes, or remove the field"
            ));
        }
    }
    advice
}

/// Removes a setting by its dotted name, and returns its value.
fn remove(table: &mut Map<String, Value>, name: &str) -> Option<Value> {
    match name.split_once('.') {
        Some((section, rest)) => remove(table.get_mut(section)?.as_object_mut()?, rest),
        None => table.remove(name),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn older_release_gets_no_newer_setting() {
        let setting = |name, minor, field| NewSetting {
            name,
            since: Release { major: 0, minor },
            field,
        };
        let new_settings = [
            setting("listen.quic", 5, None),
            setting("calls", 4, Some("spec.calls")),
        ];
        let all = json!({"listen": {"client": 1, "quic": 2}, "calls": {"enabled": true}});
        let sent_to = |version| {
            let mut settings = all.as_object().cloned().expect("a table");
            let advice = remove_newer(&mut settings, version, &new_settings);
            (Value::Object(settings), advice.is_some())
        };
        assert_eq!(sent_to("0.5.0"), (all.clone(), false));
        let without_quic = json!({"listen": {"client": 1}, "calls": {"enabled": true}});
        assert_eq!(sent_to("0.4.2"), (without_quic, false));
        assert_eq!(sent_to("0.3.0"), (json!({"listen": {"client": 1}}), true));
    }
}
