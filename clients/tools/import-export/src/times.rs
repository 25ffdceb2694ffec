//! The forms of times in exports. Programs that convert or filter exports add their own.
//!
//! The readers of exports call these functions on JSON fields. Each returns milliseconds since
//! 1970, or `None` if the value has no known form.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde_json::Value;

use crate::entries::integer;

/// From this number on, a time is in milliseconds. In seconds it would be after the year 5000.
const MILLISECONDS_MIN: i64 = 100_000_000_000;
/// The form in Telegram's HTML exports, in which ` UTC` and an offset may follow.
const DOTTED: &str = "%d.%m.%Y %H:%M:%S";

/// Converts a time that needs no zone to milliseconds since 1970: seconds or milliseconds since
/// 1970, or a date and a time with `Z` or an offset.
pub(crate) fn exact_ms(value: &Value) -> Option<i64> {
    // `integer` drops a fraction, and would read `31.01.2020` as 31. So only a text that is a
    // number as a whole goes there.
    match value.as_str().map(str::trim) {
        Some(text) if text.parse::<f64>().is_err() => with_offset(text),
        _ => match integer::<i64>(value)? {
            at_ms @ MILLISECONDS_MIN.. => Some(at_ms),
            at_s => at_s.checked_mul(1_000),
        },
    }
}

/// Like [`exact_ms`], for a field whose numbers are always milliseconds.
pub(crate) fn milliseconds(value: &Value) -> Option<i64> {
    let dated = value.as_str().and_then(with_offset);
    dated.or_else(|| integer(value))
}

/// Converts a date and a time without an offset.
pub(crate) fn local_ms(value: &Value, zone: &TimeZone) -> Option<i64> {
    let local = civil(value.as_str()?.trim())?;
    Some(zone.to_timestamp(local).ok()?.as_millisecond())
}

/// Parses `2020-01-31T12:00:00+01:00`, or `31.01.2020 12:00:00 UTC+01:00`.
fn with_offset(text: &str) -> Option<i64> {
    let parsed = match text.split_once(" UTC") {
        Some((local, "")) => format!("{}Z", civil(local)?).parse::<Timestamp>(),
        Some((local, offset)) => format!("{}{offset}", civil(local)?).parse(),
        None => text.parse(),
    };
    parsed.ok().map(Timestamp::as_millisecond)
}

/// Parses a date and a time without a zone, in ISO 8601 or in the [`DOTTED`] form.
fn civil(text: &str) -> Option<DateTime> {
    let standard = text.parse().ok();
    standard.or_else(|| DateTime::strptime(DOTTED, text).ok())
}
