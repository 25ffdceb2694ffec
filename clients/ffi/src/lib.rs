//! The core of the SDKs for Kotlin, Python and Swift, as a library with a UniFFI interface.

uniffi::setup_scaffolding!();
