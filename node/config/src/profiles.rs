//! `clients.locked_profile_fields`: the fields of their profile that no user can change.

use carillon_types::configured::{LOCKED_FIELDS_MAX, ProfileField};

use crate::{ClientConfig, ConfigError};

impl ClientConfig {
    /// The fields that are locked for all users.
    ///
    /// # Errors
    /// [`ConfigError`] when `clients.locked_profile_fields` is invalid.
    pub fn locked_fields(&self) -> Result<Vec<ProfileField>, ConfigError> {
        let invalid = |problem: String| ConfigError::Invalid {
            field: "clients.locked_profile_fields",
            problem,
        };
        let count = self.locked_profile_fields.len();
        if count > LOCKED_FIELDS_MAX {
            return Err(invalid(format!(
                "has {count} entries, must have at most {LOCKED_FIELDS_MAX}"
            )));
        }
        let parse = |text: &String| {
            let unknown = || invalid(format!("has {text:?}; use {}", ProfileField::FORMS));
            ProfileField::parse(text).ok_or_else(unknown)
        };
        self.locked_profile_fields.iter().map(parse).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_locked_field_is_rejected() {
        for (field, is_valid) in [
            ("attributes.role", true),
            ("role", false),
            ("attributes.", false),
        ] {
            let text = format!("locked_profile_fields = ['name', '{field}']");
            let config: ClientConfig = toml::from_str(&text).expect("valid TOML");
            assert_eq!(config.locked_fields().is_ok(), is_valid, "{field}");
        }
    }
}
