//! Cron schedules in a time zone, as in a CronJob.
//!
//! The operator uses them for backups and maintenance windows. `croner` searches in local times
//! without a zone, and `jiff` converts between those and real times. Around a change of daylight
//! saving time, a later local time may be an earlier real one. So each result is compared with
//! `now`.

use chrono::DateTime;
use croner::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Five fields, or a macro such as `@daily`. [`Schedule::parse`] checks the fields.
pub const SCHEDULE_PATTERN: &str = r"^(@[a-z]+|\S+( +\S+){4})$";
/// Maximum number of local times that a search skips. A change to or from daylight saving time
/// puts at most an hour of them on the wrong side.
/// A schedule has at most one time a minute, so that is 60 times, and the rest is a margin.
const SKIPPED_MAX: usize = 128;

/// A cron expression with its time zone.
#[derive(Debug, Clone)]
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
}

/// Why a schedule is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    #[error("schedule must be a cron expression such as '0 3 * * *': {0}")]
    Cron(String),
    #[error("timeZone {0} is unknown; use a name such as Europe/Berlin")]
    TimeZone(String),
}

impl Schedule {
    /// Parses a schedule. Without a time zone it is in UTC.
    ///
    /// # Errors
    /// [`ScheduleError`], also for a schedule that never comes, such as February 30.
    pub fn parse(cron: &str, zone: Option<&str>) -> Result<Schedule, ScheduleError> {
        let cron = cron.parse::<Cron>();
        let cron = cron.map_err(|error| ScheduleError::Cron(error.to_string()))?;
        let zone = zone.unwrap_or("UTC");
        let zone = TimeZone::get(zone).map_err(|_| ScheduleError::TimeZone(zone.to_owned()))?;
        let schedule = Schedule { cron, zone };
        match schedule.next(Timestamp::UNIX_EPOCH) {
            Some(_) => Ok(schedule),
            None => Err(ScheduleError::Cron("this date does not exist".to_owned())),
        }
    }

    /// The first time after `now`.
    pub fn next(&self, now: Timestamp) -> Option<Timestamp> {
        let times = self.cron.iter_after(self.local(now)?).take(SKIPPED_MAX);
        let mut times = times.filter_map(|local| self.timestamp(local));
        times.find(|time| *time > now)
    }

    /// The last time that is not after `now`.
    pub fn last(&self, now: Timestamp) -> Option<Timestamp> {
        // The search excludes its start, and `now` itself must count.
        let after = self.local(now)? + chrono::TimeDelta::seconds(1);
        let times = self.cron.iter_before(after).take(SKIPPED_MAX);
        let mut times = times.filter_map(|local| self.timestamp(local));
        times.find(|time| *time <= now)
    }

    /// What a clock in the zone shows at this time.
    fn local(&self, time: Timestamp) -> Option<chrono::NaiveDateTime> {
        let local_s = time.as_second() + i64::from(self.zone.to_offset(time).seconds());
        Some(DateTime::from_timestamp(local_s, 0)?.naive_utc())
    }

    /// The real time of a local one. If it occurs twice, the first one counts. If the clocks skip
    /// it, it counts an hour later: 02:30 becomes 03:30.
    fn timestamp(&self, local: chrono::NaiveDateTime) -> Option<Timestamp> {
        let as_utc = Timestamp::from_second(local.and_utc().timestamp()).ok()?;
        let civil = TimeZone::UTC.to_datetime(as_utc);
        self.zone.to_timestamp(civil).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn around(schedule: &Schedule, now: &str) -> [String; 2] {
        let now = now.parse().expect("a time");
        [schedule.last(now), schedule.next(now)].map(|time| time.expect("a time").to_string())
    }

    #[test]
    fn daily_schedule_runs_once_on_days_with_a_time_change() {
        let daily = Schedule::parse("30 2 * * *", Some("Europe/Berlin")).expect("valid");
        for (now, last, next) in [
            (
                "2027-01-05T01:30:00Z",
                "2027-01-05T01:30:00Z",
                "2027-01-06T01:30:00Z",
            ),
            // 02:30 does not exist.
            (
                "2027-03-28T00:50:00Z",
                "2027-03-27T01:30:00Z",
                "2027-03-28T01:30:00Z",
            ),
            (
                "2027-03-28T01:40:00Z",
                "2027-03-28T01:30:00Z",
                "2027-03-29T00:30:00Z",
            ),
            // 02:30 exists twice.
            (
                "2027-10-31T01:40:00Z",
                "2027-10-31T00:30:00Z",
                "2027-11-01T01:30:00Z",
            ),
        ] {
            assert_eq!(around(&daily, now), [last, next], "{now}");
        }
    }

    #[test]
    fn rejects_invalid_schedules() {
        assert!(Schedule::parse("@daily", None).is_ok());
        assert!(Schedule::parse("61 * * * *", None).is_err());
        assert!(Schedule::parse("0 0 30 2 *", None).is_err());
        assert!(Schedule::parse("0 0 * * *", Some("Mars/Olympus")).is_err());
    }
}
