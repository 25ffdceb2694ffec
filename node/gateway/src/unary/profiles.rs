//! `UpdateProfile` and `GetProfiles`, and the profiles that pages and rows show.
//!
//! Each profile is in its user's shard, so one page may need many shards. A *row* is a conversation
//! in the caller's list.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use carillon_api::convert::profile;
use carillon_api::error::Failure;
use carillon_clock::now;
use carillon_core::UserId;
use carillon_core::command::ChangeProfile;
use carillon_core::files::Holder;
use carillon_proto::v1::{self, user::Restriction};
use carillon_routing::query;
use tokio::time::Instant;

use crate::accounts::{parse_users, profile_change};
use crate::admission::work::{self, MEMBER_PRICE};
use crate::intake::file_access::Uploaders;
use crate::unary::Call;

/// How long a page of messages waits for the profiles of its senders.
const PROFILES_TIMEOUT: Duration = Duration::from_secs(1);

impl Call {
    /// Reads the profiles of users, without attributes, by user id.
    pub(super) async fn profiles(
        &self,
        ids: Vec<&str>,
    ) -> Result<BTreeMap<String, v1::Profile>, Failure> {
        self.ask_for_profiles(ids, self.deadline, Err).await
    }

    /// Like [`Self::profiles`], but leaves out the users whose shards do not respond in time. So a
    /// conversation can be read while other shards are down.
    pub(super) async fn available_profiles(&self, ids: Vec<&str>) -> BTreeMap<String, v1::Profile> {
        let deadline = self.deadline.min(Instant::now() + PROFILES_TIMEOUT);
        // After a split or a merge, `ask_shards` needs the error to ask the new shard. Any other
        // failure only leaves out the users of one shard.
        let skip = |failure: Failure| {
            if failure.is_moved() {
                Err(failure)
            } else {
                Ok(Vec::new())
            }
        };
        self.ask_for_profiles(ids, deadline, skip)
            .await
            .unwrap_or_default()
    }

    /// Queries the shard of each distinct user. `on_failure` decides what a failed shard returns.
    async fn ask_for_profiles(
        &self,
        ids: Vec<&str>,
        deadline: Instant,
        on_failure: fn(Failure) -> Result<Vec<v1::User>, Failure>,
    ) -> Result<BTreeMap<String, v1::Profile>, Failure> {
        // An empty id names no user. It does not parse, so `flat_map` drops it.
        let ids = Vec::from_iter(
            BTreeSet::from_iter(ids)
                .into_iter()
                .flat_map(UserId::copied),
        );
        let ask = |users| async move {
            let query = query::Users {
                users,
                now: now(),
                // The leader then relies on its Raft lease, and does not confirm that it still
                // leads.
                is_brief: true,
                // Users who block the caller show no status.
                reader: Some(self.user.clone()),
            };
            self.gateway
                .query(query, deadline)
                .await
                .or_else(on_failure)
        };
        let answers = self
            .gateway
            .router
            .ask_shards(&ids, UserId::slot, deadline, ask)
            .await?;
        let profiles = answers.into_iter().flat_map(|(_, users)| users).map(shown);
        Ok(profiles
            .map(|profile| (profile.user_id.clone(), profile))
            .collect())
    }

    pub(super) async fn update_profile(
        self,
        request: v1::UpdateProfileRequest,
    ) -> Result<v1::UpdateProfileResponse, Failure> {
        let update = request.update.unwrap_or_default();
        self.gateway
            .intake
            .check_attribute_names(&self.caller, update.attributes.keys())?;
        let mut change = profile_change(update)?;
        // The shard does not know the configuration, so the command names the fields that only the
        // application backend may change.
        change.locked_for_all = Some(self.gateway.limits.locked_profile_fields.clone());
        if change.name.is_some() {
            self.admit_rename().await?;
        }
        // An uploaded avatar gets its reference first, so the profile never names a deleted file.
        // `Uploaders::User` allows only the caller's own uploads.
        let picture = change.avatar_url.as_ref();
        let (intake, holder) = (&self.gateway.intake, Holder::User(self.user.clone()));
        intake
            .store_picture(holder, self.actor(), Uploaders::User, picture)
            .await?;
        let command = ChangeProfile {
            user: self.user.clone(),
            change: Box::new(change),
        };
        let record = self.execute(&command).await?;
        Ok(v1::UpdateProfileResponse {
            profile: Some(profile(&self.user, &record, now())),
        })
    }

    /// Charges for the name index of the caller's large groups, which a new name rewrites.
    /// Fails if the user's debt for earlier work is too large, so it must run before any change.
    async fn admit_rename(&self) -> Result<(), Failure> {
        match self.known_large_groups().await?.len() {
            0 => Ok(()),
            groups => work::prepay(work::price(MEMBER_PRICE, groups)),
        }
    }

    pub(super) async fn get_profiles(
        self,
        request: v1::GetProfilesRequest,
    ) -> Result<v1::GetProfilesResponse, Failure> {
        let users = parse_users(request.user_ids)?;
        let tenancy = self.gateway.limits.tenancy;
        let is_readable = |user: &UserId| tenancy.is_same_tenant(&self.user, user);
        let mut readable = users.clone();
        readable.retain(is_readable);
        let known = self
            .gateway
            .accounts
            .users_for(Some(&self.user), &readable, self.deadline)
            .await?;
        // `known` is in the order of `readable`. A user of another tenant (customer) gets an empty
        // profile instead of an error, because that user may have sent a broadcast to the caller.
        let mut known = known.into_iter().map(shown);
        let profiles = users.iter().map(|user| {
            let found = is_readable(user).then(|| known.next()).flatten();
            found.unwrap_or_else(|| v1::Profile {
                user_id: user.as_str().to_owned(),
                ..v1::Profile::default()
            })
        });
        Ok(v1::GetProfilesResponse {
            profiles: profiles.collect(),
        })
    }
}

/// The profile of a user as another user sees it.
fn shown(user: v1::User) -> v1::Profile {
    let profile = user.profile.unwrap_or_default();
    if let Some(Restriction::DeletedAtMs(_)) = user.restriction {
        return v1::Profile {
            user_id: profile.user_id,
            changed_at_ms: profile.changed_at_ms,
            deleted: true,
            ..v1::Profile::default()
        };
    }
    profile
}
