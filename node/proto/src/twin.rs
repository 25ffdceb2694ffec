//! Conversions between enums whose variants have the same names.

/// Converts a value of one enum to the variant of another enum that has the same name.
///
/// The macro expands to a `match` without a wildcard, so a new variant does not compile until it is
/// listed. It drops the fields of a variant. Variants without a twin follow a semicolon:
///
/// ```text
/// twin!(who, v1::Who => Who { Everyone, Contacts, Nobody; Unspecified => return None })
/// ```
#[macro_export]
macro_rules! twin {
    ($value:expr, $from:ty => $to:ty {
        $($same:ident),+ $(,)?
        $(; $($($other:ident)|+ => $result:expr),+ $(,)?)?
    }) => {{
        // A pattern cannot begin with a type that a macro has captured.
        type TwinSource = $from;
        match $value {
            $(TwinSource::$same { .. } => <$to>::$same,)+
            $($($(TwinSource::$other { .. })|+ => $result,)+)?
        }
    }};
}
