//! The limit of a search by name.

use carillon_api::error::Failure;

/// Maximum length of a query, in characters.
const QUERY_CHARACTERS_MAX: usize = 100;

/// Rejects a query that is too long.
pub fn check_name_query(typed: &str) -> Result<(), Failure> {
    let actual = typed.chars().count();
    if actual <= QUERY_CHARACTERS_MAX {
        return Ok(());
    }
    let message = format!("the query has {actual} characters; type at most {QUERY_CHARACTERS_MAX}");
    let limit = "name_query_characters_max";
    Err(Failure {
        message,
        ..Failure::argument_limit(limit, QUERY_CHARACTERS_MAX as u64, actual as u64)
    })
}
