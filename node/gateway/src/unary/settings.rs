//! `GetSettings` and `UpdateSettings`.
//!
//! The settings of *consent* say who may send the user a first message (`can_message`) or add the
//! user to a group (`can_add`). A shard stores only the user's own choices, so a change of the
//! cluster's defaults applies to all other users.

use carillon_api::convert::{chosen_who, enum_value, user_settings, who};
use carillon_api::error::Failure;
use carillon_api::limits::time;
use carillon_clock::time_zones;
use carillon_core::command::ChangeUserSettings;
use carillon_core::contacts::consent::Who;
use carillon_core::text::Text;
use carillon_core::users::settings::{
    NotificationLevel, NotificationSetting, QuietHours, TIME_ZONE_BYTES_MAX, UserSettingsChange,
};
use carillon_proto::errors::Reason;
use carillon_proto::{twin, v1};
use carillon_routing::query;

use super::Call;

impl Call {
    pub(super) async fn get_settings(
        self,
        _: v1::GetSettingsRequest,
    ) -> Result<v1::GetSettingsResponse, Failure> {
        let user = self.user.clone();
        let settings = self.query(query::Settings { user }).await?;
        Ok(v1::GetSettingsResponse {
            settings: Some(self.with_defaults(user_settings(&settings))),
        })
    }

    pub(super) async fn update_settings(
        self,
        request: v1::UpdateSettingsRequest,
    ) -> Result<v1::UpdateSettingsResponse, Failure> {
        let update = request.update.unwrap_or_default();
        let command = ChangeUserSettings {
            user: self.user.clone(),
            // `None` leaves a field unchanged. For notifications and quiet hours, `Some(None)`
            // removes the choice.
            change: UserSettingsChange {
                can_message: consent(update.can_message)?,
                can_add: consent(update.can_add)?,
                searchable: update.searchable,
                hides_receipts: update.read_receipts.map(|is_shown| !is_shown),
                hides_presence: update.presence.map(|is_shown| !is_shown),
                notifications: update.notifications.map(notifications).transpose()?,
                quiet_hours: update.quiet_hours.map(quiet_hours).transpose()?,
                time_zone: update.time_zone.map(time_zone).transpose()?,
            },
        };
        Ok(v1::UpdateSettingsResponse {
            settings: Some(self.with_defaults(user_settings(&self.execute(&command).await?))),
        })
    }

    /// Adds the cluster's defaults for the settings of consent that the user has not chosen.
    fn with_defaults(&self, mut settings: v1::UserSettings) -> v1::UserSettings {
        let rules = &self.gateway.limits.consent;
        let or = |chosen, default| who(chosen_who(chosen).unwrap_or(default));
        settings.set_can_message(or(settings.can_message(), rules.can_message));
        // This default depends on the caller only in development mode, where it is `Everyone`.
        settings.set_can_add(or(settings.can_add(), rules.can_add(&self.caller)));
        settings.searchable = settings.searchable.or(Some(rules.searchable));
        settings
    }
}

/// Checks a setting of consent; `None` leaves it unchanged.
fn consent(number: i32) -> Result<Option<Who>, Failure> {
    v1::Who::try_from(number).map(chosen_who).map_err(|_| {
        let message = format!("unknown value {number} of can_message or can_add");
        Failure::new(Reason::InvalidRequest, message)
    })
}

/// Checks a choice of notifications; `None` removes the choice.
pub(super) fn notifications(
    setting: v1::NotificationSetting,
) -> Result<Option<NotificationSetting>, Failure> {
    let level = enum_value("notification level", setting.level)?;
    let level = twin!(level, v1::NotificationLevel => NotificationLevel {
        All, Mentions, None;
        Unspecified => return Ok(None),
    });
    let until = time("until_ms", setting.until_ms)?;
    Ok(Some(NotificationSetting { level, until }))
}

/// Checks the daily time without notifications, in minutes after midnight. Equal minutes give
/// `None`, which removes the quiet hours.
fn quiet_hours(hours: v1::QuietHours) -> Result<Option<QuietHours>, Failure> {
    if hours.from_minute == hours.to_minute {
        return Ok(None);
    }
    let minutes = hours
        .from_minute
        .try_into()
        .ok()
        .zip(hours.to_minute.try_into().ok());
    match minutes.and_then(|(from, to)| QuietHours::new(from, to)) {
        Some(hours) => Ok(Some(hours)),
        None => Err(Failure::new(
            Reason::InvalidRequest,
            "quiet hours need minutes from 0 to 1439",
        )),
    }
}

fn time_zone(name: String) -> Result<Text<TIME_ZONE_BYTES_MAX>, Failure> {
    let name = Text::parse(name)
        .ok()
        .filter(|name| time_zones::find(name.as_str()).is_some());
    name.ok_or_else(|| {
        let message = "unknown time zone; use a name of the IANA database, such as Europe/Berlin";
        Failure::new(Reason::InvalidTimeZone, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_quiet_hours() {
        let hours = |from_minute, to_minute| {
            quiet_hours(v1::QuietHours {
                from_minute,
                to_minute,
            })
        };
        assert_eq!(hours(5, 5), Ok(None));
        assert!(hours(1_320, 420).expect("valid quiet hours").is_some());
        for (from, to) in [(1_440, 0), (0, 100_000)] {
            let failure = hours(from, to).expect_err("invalid quiet hours");
            assert_eq!(failure.reason, Reason::InvalidRequest);
        }
    }
}
