//! Checks the `unsafe impl` of `Send` and `Sync` for the large structs that refer to each other.
//!
//! For each future that must be `Send`, the compiler checks everything that the future holds. It
//! does not cache results from within a cycle, so it traversed the whole node thousands of times.
//! That took more than half of the time to check the node. An explicit `impl` ends the traversal.

/// Compiles only if each field of a struct is `Send` and `Sync`. Takes the names of all fields.
///
/// Write the two `unsafe impl` beside it. The lint `unsafe_code` would not see them in a macro.
#[macro_export]
macro_rules! assert_shareable_fields {
    ($name:ident { $($field:ident),+ $(,)? }) => {
        const _: fn(&$name) = |value| {
            fn is_shareable<T: Send + Sync>(_: &T) {}
            let $name { $($field),+ } = value;
            $(is_shareable($field);)+
        };
    };
}
