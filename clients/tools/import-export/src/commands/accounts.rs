//! Imports the profiles of users, and bans those who were deactivated.
//!
//! The bans come last, because the import makes calls as these users. A tag marks each ban that is
//! pending, so that a later run neither misses one nor repeats one that an admin has lifted.
//!
//! The cluster may already have these users, from an earlier run or from real use. Its data wins:
//! the import fills only empty fields, and bans only users whom it has created. An *omission* is a
//! part of the file that the import leaves out and reports.

use anyhow::Context as _;
use carillon_client::ClientError;
use carillon_client::proto as v1;
use carillon_client::proto::user::Restriction;
use carillon_import_export::{Omission, User};
use carillon_proto::errors::Reason;
use carillon_proto::limits::USERS_MAX;

use super::context::{Accounts, Import};
use super::has_reason;

/// The tag of a user whom the import has created, and must still ban.
const PENDING_TAG: &str = "import-deactivated";
/// The text that a banned user gets.
const BAN_REASON: &str = "This account was deactivated before the import.";

impl Accounts {
    /// Records a user's account. Returns whether the user needs [`PENDING_TAG`].
    fn add(&mut self, user: &User, known: &v1::User) -> bool {
        match known.restriction {
            Some(Restriction::DeletedAtMs(_)) => _ = self.deleted.insert(user.id.clone()),
            Some(Restriction::Ban(_)) => _ = self.banned.insert(user.id.clone()),
            None => {}
        }
        let needs_tag = user.is_deactivated && is_new(known);
        // An interrupted run has left the tag. It counts only as the sole tag, because
        // `ban_deactivated` removes all tags.
        if needs_tag || known.tags == [PENDING_TAG] {
            self.pending.insert(user.id.clone());
        }
        needs_tag
    }
}

/// Whether the cluster has neither a profile nor a restriction of the user.
fn is_new(known: &v1::User) -> bool {
    let profile = known.profile.as_ref();
    known.restriction.is_none() && profile.is_none_or(|profile| profile.changed_at_ms == 0)
}

/// Returns an update that replaces all tags of a user.
fn tagged(user: &str, tags: Vec<String>) -> v1::UserUpdate {
    v1::UserUpdate {
        user_id: user.to_owned(),
        tags: Some(v1::UserTags { tags }),
        ..Default::default()
    }
}

impl Import<'_> {
    /// Bans the deactivated users, except those whom a repeated import still needs.
    pub async fn ban_deactivated(&self, is_needed: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        for user in self.accounts.pending.iter().filter(|user| !is_needed(user)) {
            let cannot = || format!("cannot ban the deactivated user {user}");
            // A newer file may have reactivated the user. The tag goes last, so that an
            // interruption cannot lose the ban.
            if self.export.is_deactivated(user) {
                // `None` is a ban without an end.
                let banned = self.backend.ban_user(user, None, BAN_REASON).await;
                banned.with_context(cannot)?;
            }
            let untagged = self.backend.update_users(vec![tagged(user, Vec::new())]);
            untagged.await.with_context(cannot)?;
        }
        Ok(())
    }

    /// Sets the parts of the users' profiles that are empty in the cluster, and the settings of
    /// new users.
    pub async fn profiles(&self) -> anyhow::Result<Accounts> {
        let mut accounts = Accounts::default();
        for users in self.export.users().collect::<Vec<_>>().chunks(USERS_MAX) {
            let user_ids = users.iter().map(|user| user.id.clone()).collect();
            let known = self.backend.call(v1::GetUsersRequest { user_ids }).await;
            let mut updates = Vec::new();
            // The response has the users in the order of the request. `known` is the cluster's
            // record.
            for (user, known) in users
                .iter()
                .zip(known.context("cannot get the users")?.users)
            {
                let needs_tag = accounts.add(user, &known);
                let is_active = known.restriction.is_none();
                // The user existed before the import, or an admin has lifted the ban. They stay
                // active.
                if user.is_deactivated && is_active && !accounts.pending.contains(&user.id) {
                    self.omissions
                        .add(Omission::Deactivation, &format!("user {}", user.id));
                }

                let blocks = user.blocks.iter();
                // The cluster rejects calls as a restricted user. If two accounts were mapped to
                // one user, a block between them would name that user.
                for block in blocks.filter(|block| is_active && block.user_id != user.id) {
                    let blocked = self.chat.as_user(&user.id)?.call(block.clone()).await;
                    blocked.with_context(|| format!("cannot set the blocks of {}", user.id))?;
                }

                // The settings come first: once the profile exists, a later run skips them.
                if is_new(&known) {
                    self.set_settings(user).await?;
                }

                let update = self.profile_update(user, known).await?;
                if needs_tag {
                    // One update sets both, because a user with a profile is no longer new in the
                    // next run.
                    updates.push(v1::UserUpdate {
                        update: update.and_then(|changed| changed.update),
                        ..tagged(&user.id, vec![PENDING_TAG.to_owned()])
                    });
                } else {
                    updates.extend(update);
                }
            }

            let updated = self.update_users(updates).await;
            updated.context("cannot set the profiles of the users")?;
        }
        Ok(accounts)
    }

    async fn set_settings(&self, user: &User) -> anyhow::Result<()> {
        let Some(settings) = &user.settings else {
            return Ok(());
        };
        let request = v1::UpdateSettingsRequest {
            update: Some(v1::UserSettings::clone(settings)),
        };
        let invalid = [Reason::InvalidRequest, Reason::InvalidTimeZone];
        match self.chat.as_user(&user.id)?.call(request).await {
            Ok(_) => {}
            Err(error) if has_reason(&error, &invalid) => {
                let location = format!("user {}: {error}", user.id);
                self.omissions.add(Omission::Setting, &location);
            }
            Err(error) => {
                return Err(error).context(format!("cannot set the settings of {}", user.id));
            }
        }
        Ok(())
    }

    /// Returns the parts of a user's profile that the cluster lacks, and uploads the picture. `None` if
    /// there are none.
    async fn profile_update(
        &self,
        user: &User,
        known: v1::User,
    ) -> anyhow::Result<Option<v1::UserUpdate>> {
        // The name of an erased user must not return.
        if let Some(Restriction::DeletedAtMs(_)) = known.restriction {
            return Ok(None);
        }

        let is_banned = known.restriction.is_some();
        let known = known.profile.unwrap_or_default();
        let mut update = user.profile.as_deref().cloned().unwrap_or_default();
        let is_unnamed = known.name.is_empty() && !user.name.is_empty();
        update.name = is_unnamed.then(|| user.name.clone());
        update.status.take_if(|_| known.status.is_some());
        // A banned user cannot upload a picture.
        update
            .avatar_url
            .take_if(|_| is_banned || !known.avatar_url.is_empty());
        let attributes = &mut update.attributes;
        attributes.retain(|name, _| !known.attributes.contains_key(name));

        if update.avatar_url.is_some() {
            let (api, location) = (self.chat.as_user(&user.id)?, format!("user {}", user.id));
            let avatar = &mut update.avatar_url;
            self.files.upload_avatar(&api, avatar, &location).await?;
        }

        let is_change = update != v1::ProfileUpdate::default();
        Ok(is_change.then(|| v1::UserUpdate {
            user_id: user.id.clone(),
            update: Some(update),
            ..Default::default()
        }))
    }

    /// Updates users. Of a profile that the cluster rejects, it sets only the name.
    async fn update_users(&self, updates: Vec<v1::UserUpdate>) -> Result<(), ClientError> {
        let invalid = [
            Reason::TooLarge,
            Reason::QuotaReached,
            Reason::InvalidRequest,
            Reason::MediaNotFound,
        ];

        // Halves a rejected batch until it finds the invalid profile.
        let mut parts = vec![updates];
        // Only the first part can be empty, because a part that is halved has at least two updates.
        while let Some(mut part) = parts.pop().filter(|part| !part.is_empty()) {
            let error = match self.backend.update_users(part.clone()).await {
                Ok(_) => continue,
                Err(error) if has_reason(&error, &invalid) => error,
                Err(error) => return Err(error),
            };
            if let [user] = &mut part[..] {
                let location = format!("user {}: {error}", user.user_id);
                self.omissions.add(Omission::Setting, &location);
                user.update = user.update.take().map(|update| v1::ProfileUpdate {
                    name: update.name,
                    ..Default::default()
                });
                self.backend.update_users(part).await?;
            } else {
                parts.extend([part.split_off(part.len() / 2), part]);
            }
        }
        Ok(())
    }
}
