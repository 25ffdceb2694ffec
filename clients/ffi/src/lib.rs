//! `carillon-sdk` as a library with a UniFFI interface, for the SDKs in Kotlin, Python and Swift.
//!
//! Apps use the records of this crate directly. The handles are for the thin layer that each
//! language has above the generated code, which turns them into flows, iterators or observable
//! objects.
//!
//! The library calls no code of the app. That layer awaits the changes of a view and the requests
//! for a token, so the app's code runs on its own threads and cannot block the chat.
//!
//! Numbers are signed, because unsigned types are awkward in Kotlin and unusable in Java. Types of
//! the contract cross the interface in the JSON of the web port.

mod chat;
mod error;
mod feed;
mod incoming;
mod input;
mod list;
mod messenger;
mod model;
mod push;
mod report;
mod runtime;
mod timeline;
mod token;
mod updates;

uniffi::setup_scaffolding!();
