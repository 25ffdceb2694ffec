//! The record of a user.

use carillon_codec::{Decode, Encode};

use crate::groups::settings::{Attributes, AvatarUrl, merge_attributes};
use crate::ids::{TimestampMs, UserTag};
use crate::users::{Account, ProfileChange, ProfileField, Status, UserName};

/// A user's profile and account. Users without any such data have no record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct UserRecord {
    /// The display name.
    pub name: UserName,
    /// The URL of the avatar.
    pub avatar_url: AvatarUrl,
    /// The status.
    pub status: Status,
    /// The application's own values.
    pub attributes: Attributes,

    /// The tags for broadcasts that the application backend gives to the user; at most
    /// [`crate::users::USER_TAGS_MAX`].
    pub tags: Vec<UserTag>,
    /// The state of the account.
    pub account: Account,
    /// When the record last changed. Each change increases it.
    pub changed_at: TimestampMs,
    /// `changed_at` of the last change that was not only one of the status.
    pub changed_without_status_at: TimestampMs,
    /// The fields that the user cannot change; at most [`crate::users::LOCKED_FIELDS_MAX`].
    #[codec(default)]
    pub locked_fields: Vec<ProfileField>,
    /// The user's tokens that were issued before this time are revoked. It never decreases.
    pub tokens_revoked_before: Option<TimestampMs>,
}

impl UserRecord {
    /// The record for a blocked reader, who must not learn the status or when it changes.
    #[must_use]
    pub fn without_status(self) -> UserRecord {
        UserRecord {
            status: Status::default(),
            changed_at: self.changed_without_status_at,
            ..self
        }
    }

    /// Whether a field has another value in `other`.
    pub(crate) fn differs_in(&self, other: &UserRecord, field: &ProfileField) -> bool {
        match field {
            ProfileField::Name => self.name != other.name,
            ProfileField::AvatarUrl => self.avatar_url != other.avatar_url,
            ProfileField::Status => self.status != other.status,
            ProfileField::Attributes => self.attributes != other.attributes,
            ProfileField::Attribute(name) => {
                self.attributes.get(name) != other.attributes.get(name)
            }
        }
    }

    /// Takes the new values. The caller checks locks and limits, and sets `changed_at`.
    /// `locked_for_all` is only an input of that check, and is not stored.
    pub(crate) fn change(&mut self, change: ProfileChange) {
        let ProfileChange {
            name,
            avatar_url,
            status,
            attributes,
            tags,
            locked_fields,
            locked_for_all: _,
        } = change;
        self.name = name.unwrap_or_else(|| self.name.clone());
        self.avatar_url = avatar_url.unwrap_or_else(|| self.avatar_url.clone());
        self.status = status.unwrap_or_else(|| self.status.clone());
        merge_attributes(&mut self.attributes, &attributes);

        self.tags = tags.unwrap_or_else(|| std::mem::take(&mut self.tags));
        if let Some(locked_fields) = locked_fields {
            self.locked_fields = locked_fields;
        }
    }
}

/// The number of a user's groups, or of the large groups whose name index has the user. Users
/// without any have no record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct GroupCount {
    /// At least 1.
    pub count: u32,
}
