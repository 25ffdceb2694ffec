//! Generates the documentation that follows from the contract, and compares it with `docs/`.

mod comments;
mod errors;
mod examples;
mod page;
mod reference;
