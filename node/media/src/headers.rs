//! The type and the name with which a file is served.
//!
//! A user could upload HTML or SVG with a script, which must not run when another user opens the
//! file. An *inline* file is shown by the browser; an *attachment* is only saved.
//!
//! Browsers parse types more leniently than any check. So no response repeats the text of a client:
//! it has the parsed type, and only types that cannot contain a script are shown inline.

use carillon_core::files::FileInfo;
use mime::Mime;

use crate::s3::escaped;

/// Maximum size of a MIME type, in bytes, as in messages.
const MIME_TYPE_BYTES_MAX: usize = 256;
/// The types of pictures that browsers may show inline.
const INLINE_IMAGES: [&str; 5] = [
    "image/avif",
    "image/gif",
    "image/jpeg",
    "image/png",
    "image/webp",
];
/// The prefix of the query parameters that set a header of the response.
pub(super) const OVERRIDE_PREFIX: &str = "response-";

/// Exactly one MIME type.
pub(super) struct FileType {
    /// `type/subtype`, in lower case.
    essence: String,
    is_utf8: bool,
}

impl FileType {
    /// Returns `None` for anything but one type with valid parameters.
    pub(super) fn parse(text: &str) -> Option<Self> {
        // Browsers take the last type of a list, and some split it within quotes, too.
        let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && byte != b',';
        if text.len() > MIME_TYPE_BYTES_MAX || !text.bytes().all(is_plain) {
            return None;
        }
        let parsed: Mime = text.parse().ok()?;
        let essence = parsed.essence_str().to_ascii_lowercase();
        let (kind, subtype) = essence.split_once('/')?;
        // The names of RFC 6838, which are fewer than the tokens of HTTP.
        let is_name = |name: &str| {
            let is_allowed =
                |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
            name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && name.bytes().all(is_allowed)
        };
        if !is_name(kind) || !is_name(subtype) {
            return None;
        }
        let charset = parsed.get_param(mime::CHARSET);
        let is_utf8 = charset.is_some_and(|name| name.as_str().eq_ignore_ascii_case("utf-8"));
        Some(Self { essence, is_utf8 })
    }

    /// Whether `media.types` allows the type; an empty list allows all. `image/*` does not include
    /// SVG or other XML, which can contain scripts.
    pub(super) fn is_among(&self, patterns: &[String]) -> bool {
        let kind = self.essence.split('/').next().unwrap_or_default();
        let fits = |pattern: &String| match pattern.strip_suffix("/*") {
            Some(all_of) => all_of.eq_ignore_ascii_case(kind) && !self.essence.ends_with("+xml"),
            None => pattern.eq_ignore_ascii_case(&self.essence),
        };
        patterns.is_empty() || patterns.iter().any(fits)
    }

    /// The `content-type` of downloads.
    pub(super) fn served(self) -> String {
        if self.is_utf8 {
            format!("{}; charset=utf-8", self.essence)
        } else {
            self.essence
        }
    }
}

/// The query parameters that fix the type and the name of a download. `info.mime_type` is the
/// result of [`FileType::served`] from the upload, so it is in lower case and safe to repeat.
pub(super) fn overrides(info: &FileInfo) -> Vec<(String, String)> {
    let disposition = disposition(&info.mime_type, info.name.as_str());
    vec![
        (
            format!("{OVERRIDE_PREFIX}content-type"),
            info.mime_type.clone(),
        ),
        (format!("{OVERRIDE_PREFIX}content-disposition"), disposition),
    ]
}

/// The name under which a file with this name is saved. It replaces the characters of a path, and the
/// marks of text direction that can show "exe" as another extension.
pub fn saved_name(name: &str) -> String {
    let misleads = |character: char| {
        character.is_control()
            || matches!(character, '/' | '\\' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
            || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}')
    };
    name.replace(misleads, "_")
}

/// The `content-disposition` of RFC 6266.
fn disposition(mime_type: &str, name: &str) -> String {
    let is_playable = mime_type.starts_with("audio/") || mime_type.starts_with("video/");
    // A suffix such as `+xml` makes browsers treat any type as a document.
    let is_inline = INLINE_IMAGES.contains(&mime_type) || (is_playable && !mime_type.contains('+'));
    let kind = if is_inline { "inline" } else { "attachment" };
    if name.is_empty() {
        return kind.to_owned();
    }
    let name = saved_name(name);
    // `filename` is an ASCII fallback for clients that do not know the encoded `filename*`.
    // A quote would end the value, and some browsers decode percent signs in it.
    let needs_encoding = |character: char| !character.is_ascii() || matches!(character, '"' | '%');
    let (ascii, encoded) = (name.replace(needs_encoding, "_"), escaped(&name));
    format!("{kind}; filename=\"{ascii}\"; filename*=UTF-8''{encoded}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_is_exactly_one_and_served_without_foreign_parameters() {
        let served = |text: &str| FileType::parse(text).map(FileType::served);
        for (text, expected) in [
            ("Image/PNG", "image/png"),
            ("image/png; a=b", "image/png"),
            ("text/plain;charset=UTF-8", "text/plain; charset=utf-8"),
            ("text/plain; charset=utf-7", "text/plain"),
        ] {
            assert_eq!(served(text).as_deref(), Some(expected), "{text}");
        }
        for text in [
            "image/png;,text/html",
            "image/png,text/html",
            "image/png; a=\",text/html\"",
            "image/png; text/html",
            "image/png text/html",
            "image/png/html",
            "image/*",
            "*/*",
            "image/",
            " image/png",
        ] {
            assert_eq!(served(text), None, "{text}");
        }
    }

    #[test]
    fn wildcard_does_not_allow_svg() {
        let svg = FileType::parse("image/SVG+XML").expect("a type");
        assert!(!svg.is_among(&["image/*".to_owned()]));
        assert!(svg.is_among(&["image/svg+xml".to_owned()]));
    }

    #[test]
    fn only_passive_types_are_inline_and_names_cannot_break_out() {
        for active in [
            "text/html",
            "image/svg+xml",
            "video/a+xml",
            "application/pdf",
        ] {
            assert_eq!(disposition(active, ""), "attachment");
        }
        assert_eq!(disposition("video/mp4", ""), "inline");
        let marked = disposition("text/plain", "a\u{200f}.exe");
        assert!(marked.ends_with("''a_.exe"), "{marked}");
        assert_eq!(
            disposition("image/png", "../ä\"\r\n\u{202e} 1.png"),
            "inline; filename=\"..______ 1.png\"; filename*=UTF-8''.._%C3%A4%22___%201.png"
        );
    }
}
