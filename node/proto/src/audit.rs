//! The reason that a caller gives for a call, which the audit log records. Metadata is ASCII, so
//! other bytes are percent-encoded, as in `grpc-message`.

/// The metadata key with the reason of a call.
pub const REASON_METADATA_KEY: &str = "carillon-reason";

/// The value of [`REASON_METADATA_KEY`] for a text.
pub fn encode_reason(reason: &str) -> String {
    let mut value = String::new();
    for byte in reason.trim().bytes() {
        if byte != b'%' && (b' '..=b'~').contains(&byte) {
            value.push(char::from(byte));
        } else {
            value += &format!("%{byte:02X}");
        }
    }
    value
}

/// The text in a value of [`REASON_METADATA_KEY`]. A `%` that begins no escape stands for itself.
pub fn decode_reason(mut value: &[u8]) -> String {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let mut bytes = Vec::with_capacity(value.len());
    while let [first, rest @ ..] = value {
        if let [b'%', high, low, after @ ..] = value
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            bytes.push((high * 16 + low) as u8);
            value = after;
        } else {
            bytes.push(*first);
            value = rest;
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_reason_survives_ascii_metadata() {
        for reason in ["", "ticket 42", "Löschung\n100%41", "投诉"] {
            let value = encode_reason(reason);
            assert!(value.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
            assert_eq!(decode_reason(value.as_bytes()), reason);
        }
        assert_eq!(decode_reason(b"100% sure %4"), "100% sure %4");
    }
}
