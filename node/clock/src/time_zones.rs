//! The time zones of users' settings.
//!
//! Quiet hours need a user's local time. The zones come from the database that is bundled with the
//! program, so the result does not depend on the files of a machine.

use carillon_types::TimestampMs;
use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The zone with a name of the IANA database; empty: UTC. `None` for any other name, including the
/// placeholder `Etc/Unknown`.
pub fn find(name: &str) -> Option<TimeZone> {
    match name {
        "" => Some(TimeZone::UTC),
        name => TimeZoneDatabase::bundled()
            .get(name)
            .ok()
            .filter(|zone| !zone.is_unknown()),
    }
}

/// The minutes since the local midnight; none for a time beyond the calendar. A zone that only a
/// newer release knows counts as UTC.
pub fn minute_of_day(zone: &str, at: TimestampMs) -> Option<u16> {
    let at = Timestamp::from_millisecond(at.0).ok()?;
    let local = find(zone).unwrap_or(TimeZone::UTC).to_datetime(at);
    Some(local.hour() as u16 * 60 + local.minute() as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_time_follows_daylight_saving_time() {
        let in_berlin = |time: &str| {
            let at: Timestamp = time.parse().expect("a time");
            minute_of_day("Europe/Berlin", TimestampMs(at.as_millisecond()))
        };
        assert_eq!(in_berlin("2026-07-01T20:30:00Z"), Some(22 * 60 + 30));
        assert_eq!(in_berlin("2026-01-01T20:30:00Z"), Some(21 * 60 + 30));
    }
}
