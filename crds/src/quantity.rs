//! Sizes in bytes in the notation of Kubernetes: `50Gi`, `1.5T`, `1000`.

/// Suffixes and their factors.
const SUFFIXES: [(&str, u64); 10] = [
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("Pi", 1 << 50),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
    ("P", 1_000_000_000_000_000),
];
/// Maximum number of decimals, as in Kubernetes.
const DECIMALS_MAX: usize = 3;

/// Sizes that the schema accepts: a subset of the notation, without signs and exponents. A match
/// may still exceed `u64`, so callers must handle `None` from [`bytes`].
pub const SIZE_PATTERN: &str = r"^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$";

/// Parses a quantity and rounds it up to whole bytes. Returns `None` for invalid text and on
/// overflow.
pub fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = SUFFIXES
        .iter()
        .find_map(|(suffix, unit)| Some((text.strip_suffix(suffix)?, *unit)))
        .unwrap_or((text, 1));
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !digits(whole) || !digits(decimals) || decimals.len() > DECIMALS_MAX {
        return None;
    }
    // Integers keep it exact: `1.5Ki` is 15 * 1024 / 10.
    let scale = 10_u128.pow(decimals.len() as u32);
    let fraction: u128 = match decimals {
        "" => 0,
        some => some.parse().ok()?,
    };
    let scaled = whole.parse::<u128>().ok()?.checked_mul(scale)? + fraction;
    u64::try_from(scaled.checked_mul(u128::from(unit))?.div_ceil(scale)).ok()
}

/// Formats bytes with the largest binary suffix that is exact, such as `10Gi`.
pub fn text(bytes: u64) -> String {
    let exact = ["Pi", "Ti", "Gi", "Mi", "Ki"]
        .into_iter()
        .find_map(|suffix| {
            let (_, unit) = SUFFIXES.iter().find(|(known, _)| *known == suffix)?;
            let whole = bytes > 0 && bytes.is_multiple_of(*unit);
            whole.then(|| format!("{}{suffix}", bytes / unit))
        });
    exact.unwrap_or_else(|| bytes.to_string())
}

/// Formats bytes for people, rounded up, such as `12Mi` or `1.5Gi`.
pub fn rounded(bytes: u64) -> String {
    let large = [("Ti", 1_u64 << 40), ("Gi", 1 << 30)];
    match large.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((suffix, unit)) => {
            let tenths = (u128::from(bytes) * 10).div_ceil(u128::from(unit));
            format!("{}.{}{suffix}", tenths / 10, tenths % 10)
        }
        None => format!("{}Mi", bytes.div_ceil(1 << 20)),
    }
}

#[cfg(test)]
mod tests {
    use super::{bytes, rounded, text};

    #[test]
    fn rounds_sizes_up() {
        let sizes = [0, 1, 12 << 20, 3 << 29, (1 << 40) + 1];
        assert_eq!(sizes.map(rounded), ["0Mi", "1Mi", "12Mi", "1.5Gi", "1.1Ti"]);
    }

    #[test]
    fn formats_sizes_with_the_largest_exact_suffix() {
        assert_eq!(text(10 << 30), "10Gi");
        assert_eq!(text((1 << 40) + (1 << 39)), "1536Gi");
        assert_eq!(text(1000), "1000");
        assert_eq!(text(0), "0");
    }

    #[test]
    fn parses_sizes_like_kubernetes() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1000", Some(1000)),
            ("50Gi", Some(50 << 30)),
            ("1.5Ki", Some(1536)),
            ("1.001", Some(2)),
            ("2k", Some(2000)),
            ("1.5T", Some(1_500_000_000_000)),
            ("", None),
            ("Gi", None),
            ("-1", None),
            ("1.2345Gi", None),
            ("1e3", None),
            ("99999999999999999999Pi", None),
        ] {
            assert_eq!(bytes(text), expected, "{text}");
        }
    }
}
