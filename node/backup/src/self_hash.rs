//! The hash that a manifest or a checkpoint has of its own fields. Parsing alone would not detect damage,
//! because JSON with a changed digit is still valid.
//!
//! The hash covers the fields in the order of their names, also those that a later release has added.

use carillon_backup_format::hash_of;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The field that has the hash of all others.
const HASH: &str = "hash";

/// The value for the field `hash` of a manifest or a checkpoint.
pub(super) fn hash_of_fields(file: &impl Serialize) -> serde_json::Result<String> {
    let mut fields = serde_json::to_value(file)?;
    if let Some(fields) = fields.as_object_mut() {
        fields.remove(HASH);
    }
    fields.sort_all_objects();
    Ok(hash_of(fields.to_string().as_bytes()))
}

/// Parses a file. Returns `None` if it is no JSON, or has a hash that does not match.
///
/// # Errors
/// When it has another shape. A later release may have written it.
pub(super) fn parse_checked<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<Option<T>> {
    let Ok(fields) = serde_json::from_slice::<Value>(bytes) else {
        return Ok(None);
    };

    // A file without the field passes: release 0.4 wrote none, and other kinds of files have none.
    // The hash is of the raw JSON, so it includes fields that `T` does not know.
    if let Some(hash) = fields.get(HASH)
        && *hash != hash_of_fields(&fields)?
    {
        return Ok(None);
    }
    serde_json::from_value(fields).map(Some)
}

#[cfg(test)]
mod tests {
    use carillon_backup_format::Checkpoint;

    use super::*;

    #[test]
    fn no_changed_bit_gives_another_checkpoint() -> serde_json::Result<()> {
        let mut written = Checkpoint {
            number: 12,
            at_ms: 345,
            files: vec!["77b2".to_owned()],
            ..Checkpoint::default()
        };
        written.hash = hash_of_fields(&written)?;
        let bytes = serde_json::to_vec_pretty(&written)?;
        assert_eq!(parse_checked(&bytes)?, Some(written.clone()));

        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            if let Ok(Some(read)) = parse_checked::<Checkpoint>(&changed) {
                // The bit may be in the name of the field `hash`.
                let hash = written.hash.clone();
                assert_eq!(Checkpoint { hash, ..read }, written, "bit {bit}");
            }
        }
        Ok(())
    }
}
