//! A user's quiet hours, which notifications and webhook events report.

use carillon_clock::time_zones::minute_of_day;
use carillon_core::TimestampMs;
use carillon_core::users::settings::UserSettings;

/// Whether a point in time is within a user's quiet hours, in the user's time zone.
pub fn is_quiet(settings: &UserSettings, at: TimestampMs) -> bool {
    settings.quiet_hours.is_some_and(|hours| {
        minute_of_day(settings.time_zone.as_str(), at).is_some_and(|minute| hours.contains(minute))
    })
}
