//! `[search]`: the full-text index of messages.
//!
//! An **attribute** is a named value that an app adds to a message. Searches can filter and sort
//! only by those that this section **declares** with a type. A **stem** is what the forms of a word
//! share, such as `invoice` and `invoices`.

use std::collections::BTreeMap;

use frostem::Algorithm;
use serde::Deserialize;

use crate::ConfigError;

/// The smallest memory budget that tantivy, the search library, accepts for an index writer.
pub(super) const MEMORY_BYTES_MIN: usize = 15_000_000;
/// Maximum number of languages. Each of them adds a stem of each word to the index.
const LANGUAGES_MAX: usize = 8;
/// Maximum number of declared attributes.
const ATTRIBUTES_MAX: usize = 32;
/// Maximum length of the name of a declared attribute, in bytes.
const ATTRIBUTE_NAME_BYTES_MAX: usize = 64;

/// Full-text search. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchConfig {
    /// Whether search is enabled. `false` keeps the index. Default: true.
    #[serde(default = "default_enabled")]
    pub enabled: bool,
    /// Size of the messages that the node collects before it writes them to the index, in bytes, at
    /// least 15000000. Default: 33554432.
    #[serde(default = "default_memory_bytes")]
    pub memory_bytes: usize,
    /// The types of the attributes of messages by which searches filter and sort. Default: none.
    #[serde(default)]
    pub attributes: BTreeMap<String, AttributeType>,
    /// The languages in which a word also finds its other forms, such as `german`. Empty: words
    /// match only as they are written. Default: `english`.
    #[serde(default = "default_languages")]
    pub languages: Vec<String>,
}

/// The type of a declared attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttributeType {
    /// A short text that is compared byte by byte.
    Keyword,
    /// A text that is searched by its words.
    Text,
    /// A decimal number.
    Number,
    /// An RFC 3339 time, or milliseconds since 1970.
    Time,
}

fn default_enabled() -> bool {
    true
}

fn default_languages() -> Vec<String> {
    vec!["english".to_owned()]
}

fn default_memory_bytes() -> usize {
    32 << 20
}

impl SearchConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.memory_bytes < MEMORY_BYTES_MIN {
            return Err(ConfigError::Invalid {
                field: "search.memory_bytes",
                problem: format!(
                    "is {}, must be at least {MEMORY_BYTES_MIN}",
                    self.memory_bytes
                ),
            });
        }
        self.validate_languages()?;
        self.validate_attributes()
    }

    fn validate_languages(&self) -> Result<(), ConfigError> {
        let is_unknown = |name: &&String| Algorithm::from_name(name).is_err();
        let problem = match (self.languages.iter().find(is_unknown), self.languages.len()) {
            (Some(name), _) => {
                let known = Vec::from_iter(Algorithm::all().iter().map(|known| known.name()));
                format!(
                    "has {name:?}, which has no stemmer; use {}",
                    known.join(", ")
                )
            }
            (None, count) if count > LANGUAGES_MAX => {
                format!("has {count} entries, must have at most {LANGUAGES_MAX}")
            }
            (None, _) => return Ok(()),
        };
        Err(ConfigError::Invalid {
            field: "search.languages",
            problem,
        })
    }

    fn validate_attributes(&self) -> Result<(), ConfigError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        let is_invalid = |name: &&String| {
            !(1..=ATTRIBUTE_NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed)
        };
        let problem = match (
            self.attributes.keys().find(is_invalid),
            self.attributes.len(),
        ) {
            (Some(name), _) => format!(
                "has the name {name:?}; use 1 to {ATTRIBUTE_NAME_BYTES_MAX} letters, digits, '_', \
                 '-' and '.'"
            ),
            (None, count) if count > ATTRIBUTES_MAX => {
                format!("has {count} entries, must have at most {ATTRIBUTES_MAX}")
            }
            (None, _) => return Ok(()),
        };
        Err(ConfigError::Invalid {
            field: "search.attributes",
            problem,
        })
    }
}
