//! Authentication and authorization of connections and calls.
//!
//! * [`identity`]: the owner of a certificate.
//! * [`tls`]: connections from nodes, operators and clients, and the certificate files.
//! * [`tokens`]: signed tokens that authenticate users. [`token_checks`]: why one is rejected.
//! * [`token_claims`]: the person whom a token names.
//! * [`issuers`]: the signers of these tokens, and their current keys.
//! * [`signing_key`]: how stored records name one of these keys.
//! * [`api_keys`]: API keys of application backends.
//! * [`console`]: the roles and sessions of the web console.
//! * [`caller`]: authenticated callers and their permissions.
//! * [`reload`]: keeps a working credential when its file becomes unusable, and reports that.
//!
//! The only state is the content of the files, and the keys of identity providers. The owner of a
//! [`tls::Tls`] or a [`caller::Credentials`] reloads and fetches them periodically. This crate never
//! logs a secret, and no error text contains one.

pub mod api_keys;
pub mod caller;
pub mod console;
pub mod identity;
pub mod issuers;
pub mod reload;
pub mod signing_key;
pub mod tls;
pub mod token_checks;
pub mod token_claims;
pub mod tokens;

#[cfg(test)]
mod testing;
