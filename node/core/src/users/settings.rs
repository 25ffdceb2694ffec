//! A user's settings: privacy, notifications and quiet hours.
//!
//! These are pure values with their binary forms.

use carillon_codec::{Decode, Encode};

use crate::contacts::consent::Who;
use crate::ids::TimestampMs;
use crate::text::Text;

/// The maximum length of the name of a time zone, in bytes.
pub const TIME_ZONE_BYTES_MAX: usize = 64;

const MINUTES_PER_DAY: u16 = 24 * 60;

/// Which messages notify a user. A larger level includes more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub enum NotificationLevel {
    /// No message.
    None = 1,
    /// Messages that mention the user.
    Mentions = 2,
    /// All messages.
    All = 3,
}

/// A user's choice of notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NotificationSetting {
    /// The level.
    pub level: NotificationLevel,
    /// When the choice ends; none: never.
    pub until: Option<TimestampMs>,
}

impl NotificationSetting {
    /// The level at a point in time; none once the choice has ended.
    pub fn at(self, now: TimestampMs) -> Option<NotificationLevel> {
        self.until
            .is_none_or(|until| now < until)
            .then_some(self.level)
    }
}

/// The part of each day in which notifications make no sound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
#[codec(check = QuietHours::check)]
pub struct QuietHours {
    from_minute: u16,
    to_minute: u16,
}

impl QuietHours {
    /// Quiet hours between two minutes of the user's local day. They may span midnight. None when a
    /// value is out of range, or both minutes are equal.
    pub fn new(from_minute: u16, to_minute: u16) -> Option<QuietHours> {
        let hours = QuietHours {
            from_minute,
            to_minute,
        };
        hours.check().is_ok().then_some(hours)
    }

    fn check(&self) -> Result<(), &'static str> {
        let (from, to) = (self.from_minute, self.to_minute);
        if from != to && from.max(to) < MINUTES_PER_DAY {
            Ok(())
        } else {
            Err("quiet hours are out of range")
        }
    }

    /// The first quiet minute of the user's local day.
    pub fn from_minute(&self) -> u16 {
        self.from_minute
    }

    /// The first minute after the quiet hours.
    pub fn to_minute(&self) -> u16 {
        self.to_minute
    }

    /// Whether a minute of the user's local day is quiet.
    pub fn contains(&self, minute: u16) -> bool {
        let (from, to) = (self.from_minute, self.to_minute);
        if from < to {
            (from..to).contains(&minute)
        } else {
            minute >= from || minute < to
        }
    }
}

/// A user's settings. Users who never changed them have no record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct UserSettings {
    /// Other members do not learn how far the user has read.
    pub hides_receipts: bool,
    /// Other users do not learn whether the user is online.
    pub hides_presence: bool,
    /// Which messages notify the user in conversations that have no such setting of their own.
    pub notifications: Option<NotificationSetting>,
    /// The quiet hours.
    pub quiet_hours: Option<QuietHours>,
    /// The IANA name of the time zone; empty: UTC. The core does not interpret it, because the
    /// rules of zones differ between releases.
    pub time_zone: Text<TIME_ZONE_BYTES_MAX>,
    /// Who may send the user a first message; none: the cluster's default.
    pub can_message: Option<Who>,
    /// Who may add the user to groups without an invitation; none: the cluster's default.
    pub can_add: Option<Who>,
    /// Whether other users find the user by name; none: the cluster's default.
    pub searchable: Option<bool>,
}

/// New settings of a user. Fields that are none stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct UserSettingsChange {
    /// As in [`UserSettings`].
    pub hides_receipts: Option<bool>,
    /// As in [`UserSettings`].
    pub hides_presence: Option<bool>,
    /// An inner none removes the choice.
    pub notifications: Option<Option<NotificationSetting>>,
    /// An inner none removes the quiet hours.
    pub quiet_hours: Option<Option<QuietHours>>,
    /// As in [`UserSettings`].
    pub time_zone: Option<Text<TIME_ZONE_BYTES_MAX>>,
    /// As in [`UserSettings`].
    pub can_message: Option<Who>,
    /// As in [`UserSettings`].
    pub can_add: Option<Who>,
    /// As in [`UserSettings`].
    pub searchable: Option<bool>,
}

impl UserSettings {
    pub(crate) fn changed(self, change: UserSettingsChange) -> UserSettings {
        UserSettings {
            hides_receipts: change.hides_receipts.unwrap_or(self.hides_receipts),
            hides_presence: change.hides_presence.unwrap_or(self.hides_presence),
            notifications: change.notifications.unwrap_or(self.notifications),
            quiet_hours: change.quiet_hours.unwrap_or(self.quiet_hours),
            time_zone: change.time_zone.unwrap_or(self.time_zone),
            can_message: change.can_message.or(self.can_message),
            can_add: change.can_add.or(self.can_add),
            searchable: change.searchable.or(self.searchable),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_hours_may_span_midnight() {
        let night = QuietHours::new(22 * 60, 7 * 60).expect("hours");
        let quiet = [(21, 59), (22, 0), (23, 59), (0, 0), (6, 59), (7, 0)];
        let quiet = quiet.map(|(hours, minutes)| night.contains(hours * 60 + minutes));
        assert_eq!(quiet, [false, true, true, true, true, false]);
        let lunch = QuietHours::new(12 * 60, 13 * 60).expect("hours");
        assert!(lunch.contains(750) && !lunch.contains(780) && !lunch.contains(180));
    }

    #[test]
    fn rejects_invalid_quiet_hours() {
        for (from, to) in [(1_440, 0), (0, 1_440), (5, 5)] {
            assert_eq!(QuietHours::new(from, to), None, "{from} {to}");
        }
    }
}
