//! The errors that clients get for rejected files.

use carillon_api::error::{Failure, Reason};

use crate::MediaError;

impl From<MediaError> for Failure {
    fn from(error: MediaError) -> Self {
        let message = error.to_string();
        match error {
            MediaError::NotFound(id) => Self::new(Reason::MediaNotFound, message).with("url", id),
            MediaError::Size { max, actual } => {
                Self::argument_limit("upload_bytes_max", max, actual)
            }
            MediaError::SizeDiffers { .. } => Self::new(Reason::InvalidContent, message),
            MediaError::Type(_) => Self::new(Reason::MediaTypeNotAllowed, message),
            MediaError::Blocked(_) => Self::new(Reason::StoreContested, message),
            MediaError::Store => Self::new(Reason::MediaUnavailable, message),
        }
    }
}
