//! The first fatal error of the log.
//!
//! After a failed write or sync it is unknown what is on disk, and a second sync may report success
//! wrongly. So the log stays failed, or *poisoned*, until the process restarts and recovers.

use std::sync::{Arc, OnceLock};

use crate::LogError;
use crate::options::FatalHook;

/// The first fatal error. After it, the log rejects all requests.
pub(crate) struct Poison {
    reason: OnceLock<Arc<str>>,
    on_fatal: FatalHook,
}

impl Poison {
    pub(crate) fn new(on_fatal: FatalHook) -> Self {
        Poison {
            reason: OnceLock::new(),
            on_fatal,
        }
    }

    /// Stores the first error and calls the hook for it. Later errors have no effect.
    pub(crate) fn set(&self, error: &LogError) {
        if self.reason.set(error.to_string().into()).is_ok() {
            (self.on_fatal)(error);
        }
    }

    pub(crate) fn check(&self) -> Result<(), LogError> {
        match self.reason.get() {
            Some(reason) => Err(LogError::Poisoned {
                reason: Arc::clone(reason),
            }),
            None => Ok(()),
        }
    }
}
