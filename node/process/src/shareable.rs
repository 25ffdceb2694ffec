//! Declares `Send` and `Sync` for the large structs that refer to each other in cycles.
//!
//! For each future that must be `Send`, the compiler checks everything that the future holds. It
//! does not cache results from within a cycle, so it traversed the whole node thousands of times.
//! That took more than half of the time to check the node.

/// Declares a struct `Send` and `Sync`. Takes the names of all fields, and compiles only if each
/// field is.
///
/// The lint `unsafe_code` does not apply here, since it ignores macros of other crates.
#[macro_export]
macro_rules! shareable {
    ($name:ident { $($field:ident),+ $(,)? }) => {
        // SAFETY: the function below compiles only when each field is `Send` and `Sync`.
        unsafe impl Send for $name {}
        // SAFETY: as above.
        unsafe impl Sync for $name {}

        const _: fn(&$name) = |value| {
            fn is_shareable<T: Send + Sync>(_: &T) {}
            let $name { $($field),+ } = value;
            $(is_shareable($field);)+
        };
    };
}
