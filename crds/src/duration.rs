//! Durations in a spec: `90s`, `1h30m`, `7d`, `1d12h`. A day is 24 hours.
//!
//! The durations of Kubernetes have no days, neither in Rust nor in CEL. So each field has this
//! type, and each rule reads its field with [`cel_seconds`].

use std::borrow::Cow;
use std::str::FromStr;
use std::{fmt, time};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// Durations that the schema accepts. Days come first, which keeps [`cel_seconds`] simple. Defaults
/// are written in seconds, and some are months long.
pub const DURATION_PATTERN: &str =
    "^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$";

/// Units and their seconds.
const UNITS: [(char, u64); 4] = [('d', 24 * 3600), ('h', 3600), ('m', 60), ('s', 1)];

/// A duration of whole seconds. It is written in seconds, so that equal durations have equal text.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[serde(try_from = "String", into = "String")]
pub struct Duration {
    seconds: u64,
}

impl Duration {
    pub const fn from_secs(seconds: u64) -> Duration {
        Duration { seconds }
    }

    pub const fn as_secs(self) -> u64 {
        self.seconds
    }
}

impl From<time::Duration> for Duration {
    fn from(duration: time::Duration) -> Duration {
        Duration::from_secs(duration.as_secs())
    }
}

impl From<Duration> for time::Duration {
    fn from(duration: Duration) -> time::Duration {
        time::Duration::from_secs(duration.seconds)
    }
}

/// Text that is no duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a duration; use a form like 90s, 1h30m or 7d")]
pub struct InvalidDuration(String);

impl FromStr for Duration {
    type Err = InvalidDuration;

    fn from_str(text: &str) -> Result<Duration, InvalidDuration> {
        let seconds_of = |part: &str| {
            let (digits, unit) = UNITS
                .iter()
                .find_map(|(suffix, unit)| Some((part.strip_suffix(*suffix)?, *unit)))?;
            digits.parse::<u64>().ok()?.checked_mul(unit)
        };
        // `1h30m` becomes `1h` and `30m`.
        let mut parts = text.split_inclusive(|next: char| !next.is_ascii_digit());
        let sum = parts.try_fold(0_u64, |sum, part| sum.checked_add(seconds_of(part)?));
        let seconds = sum.filter(|_| !text.is_empty());
        seconds
            .map(Duration::from_secs)
            .ok_or_else(|| InvalidDuration(text.to_owned()))
    }
}

impl TryFrom<String> for Duration {
    type Error = InvalidDuration;

    fn try_from(text: String) -> Result<Duration, InvalidDuration> {
        text.parse()
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}s", self.seconds)
    }
}

impl From<Duration> for String {
    fn from(duration: Duration) -> String {
        duration.to_string()
    }
}

impl JsonSchema for Duration {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        // Each field adds `DURATION_PATTERN` and a maximum length itself. `cel_seconds` relies on
        // that pattern, because `from_str` accepts more, such as `1h2d`.
        json_schema!({"type": "string"})
    }
}

/// A CEL expression for the seconds of a field that matches [`DURATION_PATTERN`].
pub(crate) fn cel_seconds(field: &str) -> String {
    // CEL's `duration` knows no days. So `1d12h` is the leading number times 86,400, plus `12h`.
    let days = format!("{field}.contains('d') ? int({field}.find('^[0-9]+')) * 86400 : 0");
    let rest = format!("{field}.endsWith('d') ? 0 : duration({field}.find('[^d]*$')).getSeconds()");
    format!("(({days}) + ({rest}))")
}

/// A CEL rule that the field is at least `min`.
pub(crate) fn cel_at_least(min: time::Duration) -> String {
    format!("{} >= {}", cel_seconds("self"), min.as_secs())
}

/// A CEL rule that the field is at most `max`.
pub(crate) fn cel_at_most(max: time::Duration) -> String {
    format!("{} <= {}", cel_seconds("self"), max.as_secs())
}

#[cfg(test)]
mod tests {
    use super::Duration;

    #[test]
    fn parses_days_and_sums_of_units() {
        for (text, seconds) in [
            ("0s", Some(0)),
            ("90s", Some(90)),
            ("1h30m", Some(5400)),
            ("7d", Some(604_800)),
            ("1d12h", Some(129_600)),
            ("", None),
            ("7", None),
            ("d", None),
            ("-1s", None),
            ("+1s", None),
            ("1.5h", None),
            ("500ms", None),
            ("1w", None),
            ("18446744073709551615d", None),
        ] {
            assert_eq!(text.parse().ok().map(Duration::as_secs), seconds, "{text}");
        }
    }
}
