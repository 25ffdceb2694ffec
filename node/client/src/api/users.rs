//! Calls about users: contacts, devices, presence, profiles and settings.

use carillon_proto::v1;

use crate::api::{Api, owned, present};
use crate::error::ClientError;
use crate::stubs::chat;

/// Contacts and blocks.
impl Api {
    /// Sends a contact request to a user, or accepts the request of that user.
    pub async fn add_contact(&self, user: &str, message: &str) -> Result<v1::Contact, ClientError> {
        let request = v1::AddContactRequest {
            user_id: user.to_owned(),
            message: message.to_owned(),
        };
        let answer = chat::add_contact(&self.caller, request).await?;
        present(answer.contact, "add_contact")
    }

    /// Deletes a contact, rejects a contact request, or withdraws one. The other user is not
    /// notified.
    pub async fn delete_contact(&self, user: &str) -> Result<v1::Contact, ClientError> {
        let request = v1::DeleteContactRequest {
            user_id: user.to_owned(),
        };
        let answer = chat::delete_contact(&self.caller, request).await?;
        present(answer.contact, "delete_contact")
    }

    /// Changes the nickname and the tags of a contact. `None` leaves a value unchanged.
    pub async fn update_contact(
        &self,
        user: &str,
        nickname: Option<&str>,
        tags: Option<&[&str]>,
    ) -> Result<v1::Contact, ClientError> {
        let request = v1::UpdateContactRequest {
            user_id: user.to_owned(),
            nickname: nickname.map(str::to_owned),
            tags: tags.map(|tags| v1::Tags { tags: owned(tags) }),
        };
        let answer = chat::update_contact(&self.caller, request).await?;
        present(answer.contact, "update_contact")
    }

    /// Blocks a user, or changes how the user is blocked.
    pub async fn block_user(
        &self,
        user: &str,
        block_mode: v1::BlockMode,
    ) -> Result<v1::Contact, ClientError> {
        let request = v1::BlockUserRequest {
            user_id: user.to_owned(),
            block_mode: block_mode.into(),
        };
        let answer = chat::block_user(&self.caller, request).await?;
        present(answer.contact, "block_user")
    }

    /// Unblocks a user.
    pub async fn unblock_user(&self, user: &str) -> Result<v1::Contact, ClientError> {
        let request = v1::UnblockUserRequest {
            user_id: user.to_owned(),
        };
        let answer = chat::unblock_user(&self.caller, request).await?;
        present(answer.contact, "unblock_user")
    }

    /// Returns a page of the user's contacts, requests or blocked users, sorted by user id.
    /// `page_token` is empty for the first page.
    pub async fn list_contacts(
        &self,
        filter: v1::ContactFilter,
        page_token: &str,
    ) -> Result<v1::ListContactsResponse, ClientError> {
        let request = v1::ListContactsRequest {
            filter: filter.into(),
            page_size: 0,
            page_token: page_token.to_owned(),
        };
        chat::list_contacts(&self.caller, request).await
    }
}

/// Devices and presence.
impl Api {
    /// Returns the user's devices, and which of them are online.
    pub async fn list_devices(&self) -> Result<Vec<v1::Device>, ClientError> {
        let answer = chat::list_devices(&self.caller, v1::ListDevicesRequest {}).await?;
        Ok(answer.devices)
    }

    /// Deletes the record of one of the user's devices, and ends its stream.
    pub async fn delete_device(&self, device: &str) -> Result<(), ClientError> {
        let request = v1::DeleteDeviceRequest {
            device_id: device.to_owned(),
        };
        chat::delete_device(&self.caller, request).await?;
        Ok(())
    }

    /// Returns the presence of up to 100 users, in the given order: whether they are online, or
    /// when they were last online.
    pub async fn get_presence(&self, users: &[&str]) -> Result<Vec<v1::Presence>, ClientError> {
        let request = v1::GetPresenceRequest {
            user_ids: owned(users),
        };
        let answer = chat::get_presence(&self.caller, request).await?;
        Ok(answer.presences)
    }
}

/// User profiles.
impl Api {
    /// Changes the user's profile. Fields that are not set in `update` stay unchanged.
    pub async fn update_profile(
        &self,
        update: v1::ProfileUpdate,
    ) -> Result<v1::Profile, ClientError> {
        let request = v1::UpdateProfileRequest {
            update: Some(update),
        };
        let answer = chat::update_profile(&self.caller, request).await?;
        present(answer.profile, "update_profile")
    }

    /// Returns the profiles of up to 100 users, in the given order.
    pub async fn get_profiles(&self, users: &[&str]) -> Result<Vec<v1::Profile>, ClientError> {
        let request = v1::GetProfilesRequest {
            user_ids: owned(users),
        };
        let answer = chat::get_profiles(&self.caller, request).await?;
        Ok(answer.profiles)
    }
}

/// User settings.
impl Api {
    /// Returns the user's settings.
    pub async fn get_settings(&self) -> Result<v1::UserSettings, ClientError> {
        let answer = chat::get_settings(&self.caller, v1::GetSettingsRequest {}).await?;
        present(answer.settings, "get_settings")
    }

    /// Changes the user's settings, for all devices. Fields that are not set in `update` stay
    /// unchanged.
    pub async fn update_settings(
        &self,
        update: v1::UserSettings,
    ) -> Result<v1::UserSettings, ClientError> {
        let request = v1::UpdateSettingsRequest {
            update: Some(update),
        };
        let answer = chat::update_settings(&self.caller, request).await?;
        present(answer.settings, "update_settings")
    }
}
