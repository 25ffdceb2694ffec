//! Days, months and years as users type them, in the user's time zone.
//!
//! Search filters such as `on:2026-03` and `before:today` need them as ranges of milliseconds. A
//! period ends where the next day begins, so days of 23 or 25 hours are correct, too.

use std::ops::Range;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The calendar of a user: when each day begins, and which day is today.
#[derive(Clone, Debug)]
pub struct Calendar {
    time_zone: TimeZone,
    today: Date,
}

impl Calendar {
    /// Creates the calendar of a time zone, such as `Europe/Berlin`. `now_ms` is the current time
    /// in milliseconds since 1970. Returns `None` if the IANA database has no such zone.
    pub fn new(time_zone: &str, now_ms: i64) -> Option<Self> {
        // The database in the program, because a node's system may have an old one or none.
        let time_zone = TimeZoneDatabase::bundled().get(time_zone).ok()?;
        // Only a time beyond the year 9999, or as long ago, fails. Today is then in 1970.
        let now = Timestamp::from_millisecond(now_ms).unwrap_or_default();
        let today = now.to_zoned(time_zone.clone()).date();
        Some(Self { time_zone, today })
    }

    /// Returns the period of `2026-03-01`, `2026-03`, `2026`, `today` or `yesterday`, in
    /// milliseconds since 1970. Returns `None` for any other text.
    pub fn period(&self, text: &str) -> Option<Range<i64>> {
        let (first, next) = match text.to_ascii_lowercase().as_str() {
            "today" => (self.today, self.today.tomorrow().ok()?),
            "yesterday" => (self.today.yesterday().ok()?, self.today),
            text => typed(text)?,
        };
        Some(self.start(first)?..self.start(next)?)
    }

    /// Returns the start of a day. It is later than midnight if the clocks skip midnight.
    fn start(&self, day: Date) -> Option<i64> {
        let start = day.to_zoned(self.time_zone.clone()).ok()?;
        Some(start.timestamp().as_millisecond())
    }
}

/// Returns the first day of the period, and the first day after it.
fn typed(text: &str) -> Option<(Date, Date)> {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts: Vec<&str> = text.split('-').collect();
    // The year must have four digits, because `26-03-01` is ambiguous. `split` returns at least one
    // part.
    if !parts.iter().all(|part| is_number(part)) || parts[0].len() != 4 {
        return None;
    }
    let year: i16 = parts[0].parse().ok()?;
    let (first, last) = match parts[..] {
        [_] => {
            let first = Date::new(year, 1, 1).ok()?;
            (first, first.last_of_year())
        }
        [_, month] => {
            let first = Date::new(year, month.parse().ok()?, 1).ok()?;
            (first, first.last_of_month())
        }
        [_, month, day] => {
            let day = Date::new(year, month.parse().ok()?, day.parse().ok()?).ok()?;
            (day, day)
        }
        _ => return None,
    };
    Some((first, last.tomorrow().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn ms(time: &str) -> i64 {
        let time: Timestamp = time.parse().expect("a time in UTC");
        time.as_millisecond()
    }

    fn calendar(time_zone: &str) -> Calendar {
        let now_ms = ms("2026-01-15T12:00:00Z");
        Calendar::new(time_zone, now_ms).expect("the time zone exists")
    }

    #[test]
    fn days_follow_clock_changes() {
        // The clocks of Cairo skip midnight on 24 April.
        let rows = [
            ("UTC", "2026-07-01", "2026-07-01T00:00:00Z", 24),
            ("Europe/Berlin", "2026-01-01", "2025-12-31T23:00:00Z", 24),
            ("Europe/Berlin", "2026-07-01", "2026-06-30T22:00:00Z", 24),
            ("Europe/Berlin", "2026-03-29", "2026-03-28T23:00:00Z", 23),
            ("Europe/Berlin", "2026-10-25", "2026-10-24T22:00:00Z", 25),
            ("Africa/Cairo", "2026-04-24", "2026-04-23T22:00:00Z", 23),
            ("Europe/Berlin", "2026-02", "2026-01-31T23:00:00Z", 28 * 24),
            ("Asia/Kolkata", "2028", "2027-12-31T18:30:00Z", 366 * 24),
            ("Pacific/Auckland", "Today", "2026-01-15T11:00:00Z", 24),
            ("Asia/Tokyo", "yesterday", "2026-01-13T15:00:00Z", 24),
        ];
        for (time_zone, text, start, hours) in rows {
            let expected = ms(start)..ms(start) + hours * HOUR_MS;
            let found = calendar(time_zone).period(text);
            assert_eq!(found, Some(expected), "{text} in {time_zone}");
        }
    }

    #[test]
    fn other_texts_are_no_period() {
        let texts = [
            "",
            "-",
            "soon",
            "26-03-01",
            "2026-",
            "2026-13",
            "2026-02-30",
            "2026-03-01-02",
            "9999",
        ];
        for text in texts {
            assert_eq!(calendar("UTC").period(text), None, "{text}");
        }
    }

    #[test]
    fn unknown_time_zones_have_no_calendar() {
        for time_zone in ["", "Europe/Atlantis", "+02:00", "../UTC"] {
            assert!(Calendar::new(time_zone, 0).is_none(), "{time_zone}");
        }
    }
}
