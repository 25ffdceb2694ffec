//! The steps of a token's verification, for `CheckToken`: the call that tells an operator why a
//! token is accepted or rejected.
//!
//! The code that verifies tokens announces each step, so an explanation cannot differ from the
//! decision. The texts quote the token's header and claims, and never its signature.

use std::fmt::Display;

/// One step of a verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenCheck {
    /// The name of the step.
    pub name: &'static str,
    /// The token has passed it.
    pub passed: bool,
    /// What the step has found, and what it expects.
    pub message: String,
}

/// Collects the steps of a verification. By default it ignores them, which costs nothing.
#[derive(Default)]
pub(crate) struct Steps(Option<Vec<TokenCheck>>);

impl Steps {
    pub(crate) fn collecting() -> Self {
        Self(Some(Vec::new()))
    }

    /// Begins a step. The previous one has passed.
    pub(crate) fn begin(&mut self, name: &'static str, describe: impl FnOnce() -> String) {
        if let Some(checks) = &mut self.0 {
            checks.push(TokenCheck {
                name,
                // A verification ends at its first error, so `end` corrects only the last step.
                passed: true,
                message: describe(),
            });
        }
    }

    /// Returns the steps. An error belongs to the last one.
    pub(crate) fn end(self, error: Option<&impl Display>) -> Vec<TokenCheck> {
        let mut checks = self.0.unwrap_or_default();
        if let (Some(error), Some(last)) = (error, checks.last_mut()) {
            last.passed = false;
            last.message = format!("{error}: {}", last.message);
        }
        checks
    }
}

/// A value of a token or of the configuration, for a message.
pub(crate) fn shown(value: Option<impl Display>) -> String {
    value.map_or_else(|| "not set".to_owned(), |value| value.to_string())
}
