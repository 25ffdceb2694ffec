//! Texts of users, with a maximum length.

use std::fmt;

use bytes::Bytes;
use carillon_codec::{Decode, DecodeError, Encode, Reader};
use thiserror::Error;

/// Why bytes are not a valid [`Text`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ParseTextError {
    /// The text is too long.
    #[error("the text has {actual} bytes; at most {max} are allowed")]
    TooLong {
        /// The limit, in bytes.
        max: usize,
        /// The length of the text, in bytes.
        actual: usize,
    },
    /// The text is not UTF-8.
    #[error("the text is not UTF-8; send it as UTF-8")]
    NotUtf8,
}

/// A UTF-8 text of at most `BYTES_MAX` bytes. It may be empty.
///
/// Decoding checks the limit, too. So a lower limit makes stored texts unreadable.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode)]
pub struct Text<const BYTES_MAX: usize>(Bytes);

impl<const BYTES_MAX: usize> Text<BYTES_MAX> {
    /// Validates a text.
    ///
    /// # Errors
    /// [`ParseTextError`] when the text is invalid.
    pub fn parse(text: impl Into<Bytes>) -> Result<Self, ParseTextError> {
        let text = text.into();
        if text.len() > BYTES_MAX {
            return Err(ParseTextError::TooLong {
                max: BYTES_MAX,
                actual: text.len(),
            });
        }
        if std::str::from_utf8(&text).is_err() {
            return Err(ParseTextError::NotUtf8);
        }
        Ok(Text(text))
    }

    /// As much of the start of a text as fits.
    pub fn cut(text: &str) -> Self {
        let end = text.floor_char_boundary(BYTES_MAX);
        Text(Bytes::copy_from_slice(&text.as_bytes()[..end]))
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("texts are checked to be UTF-8 when created")
    }

    /// The length, in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// True when the text is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<const BYTES_MAX: usize> Decode for Text<BYTES_MAX> {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let text = reader.bytes()?;
        Text::parse(text).map_err(|_| reader.corrupt("a text is invalid"))
    }
}

impl<const BYTES_MAX: usize> fmt::Debug for Text<BYTES_MAX> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}
