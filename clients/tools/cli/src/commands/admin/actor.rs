//! The operator's name, which the cluster records with each change.
//!
//! The name is only a label for the events and the audit log, and gives no permission. So an
//! unusable name is repaired or replaced, and never fails a command.

use std::ffi::CStr;

/// Maximum length that the cluster accepts, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Maximum length of a host name in bytes.
const HOST_BYTES_MAX: usize = 256;

/// Returns the given name, or the user and host of this process.
pub fn name(given: Option<&str>) -> String {
    match given {
        Some(name) => plain(name),
        None => {
            let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME"));
            let user = user.unwrap_or_else(|_| "unknown".to_owned());
            plain(&format!("{user}@{}", host()))
        }
    }
}

/// Replaces characters that are not allowed in the metadata of calls, which is ASCII.
fn plain(name: &str) -> String {
    let ascii = name.trim().chars().map(|c| match c {
        ' '..='~' => c,
        _ => '?',
    });
    ascii.take(NAME_BYTES_MAX).collect()
}

fn host() -> String {
    let mut name = [0u8; HOST_BYTES_MAX];
    #[expect(unsafe_code, reason = "std has no function for the host name")]
    // SAFETY: the pointer and the length belong to the same buffer. Its last byte stays 0.
    let failed = unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len() - 1) } != 0;
    let name = CStr::from_bytes_until_nul(&name).ok();
    let name = name.and_then(|name| name.to_str().ok());
    match name.filter(|name| !failed && !name.is_empty()) {
        Some(name) => name.to_owned(),
        None => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actor_names_are_short_and_ascii() {
        assert_eq!(name(Some(" Ann ")), "Ann");
        assert_eq!(name(Some("Zoë\n")), "Zo?");
        assert_eq!(name(Some(&"a".repeat(500))).len(), NAME_BYTES_MAX);
        assert!(name(None).contains('@'));
    }
}
