//! The time zones of users' settings.

use carillon_core::TimestampMs;
use carillon_core::user_settings::UserSettings;
use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The zone with a name of the IANA database; empty: UTC.
pub fn find(name: &str) -> Option<TimeZone> {
    match name {
        "" => Some(TimeZone::UTC),
        name => TimeZoneDatabase::bundled()
            .get(name)
            .ok()
            .filter(|zone| !zone.is_unknown()),
    }
}

/// Whether a point in time is within a user's quiet hours. A zone that only a newer release knows
/// counts as UTC.
pub fn is_quiet(settings: &UserSettings, at: TimestampMs) -> bool {
    let (Some(hours), Ok(at)) = (settings.quiet_hours, Timestamp::from_millisecond(at.0)) else {
        return false;
    };
    let local = find(settings.time_zone.as_str())
        .unwrap_or(TimeZone::UTC)
        .to_datetime(at);
    hours.contains(local.hour() as u16 * 60 + local.minute() as u16)
}

#[cfg(test)]
mod tests {
    use carillon_core::text::Text;
    use carillon_core::user_settings::QuietHours;

    use super::*;

    #[test]
    fn quiet_hours_follow_daylight_saving_time() {
        let settings = UserSettings {
            quiet_hours: QuietHours::new(22 * 60, 7 * 60),
            time_zone: Text::parse("Europe/Berlin").expect("a short name"),
            ..UserSettings::default()
        };
        let is_quiet_at = |time: &str| {
            let at: Timestamp = time.parse().expect("a time");
            is_quiet(&settings, TimestampMs(at.as_millisecond()))
        };
        assert!(is_quiet_at("2026-07-01T20:30:00Z"));
        assert!(!is_quiet_at("2026-01-01T20:30:00Z"));
    }
}
