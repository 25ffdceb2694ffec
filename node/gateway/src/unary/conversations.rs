//! `CreateConversation` and `GetConversation`.
//!
//! Only groups are created, in the kinds group, channel, room and support team. Other conversations
//! have ids derived from their users, and need no such call. A *tenant* is the prefix that all ids
//! of one customer share; it is empty in a cluster without tenants. An app may *reserve* kinds and
//! id prefixes for its application backend.

use carillon_api::convert::{conversation, enum_value};
use carillon_api::error::{Failure, Reason};
use carillon_config::consent::ConsentRules;
use carillon_core::command::CreateGroup;
use carillon_core::files::Holder;
use carillon_core::groups::settings::{
    GroupPermission, HistoryVisibility, JoinRule, SettingsChange,
};
use carillon_core::records::ConversationKind;
use carillon_core::tenants::Tenant;
use carillon_core::version::ClusterVersion;
use carillon_core::{ConversationId, ConversationName, RequestId, UserId};
use carillon_proto::{twin, v1};
use carillon_routing::query;
use xxhash_rust::xxh3::xxh3_128;

use crate::intake::consent::user_ids;
use crate::intake::file_access::Uploaders;
use crate::tenants::tenant_of;
use crate::unary::groups::settings;
use crate::unary::{Call, members};

/// Number of hash bits in a generated conversation id.
/// A multiple of 4, because the id has them as hexadecimal digits. More bits make a collision of
/// two groups less likely, and the id longer.
const GENERATED_ID_BITS: u32 = 96;

impl Call {
    pub(super) async fn create_conversation(
        self,
        request: v1::CreateConversationRequest,
    ) -> Result<v1::CreateConversationResponse, Failure> {
        let request_id = RequestId::parse(request.request_id)?;
        let tenant = tenant_of(self.gateway.limits.tenancy, self.user.as_str())?;
        let is_generated = request.conversation_id.is_empty();
        let id = if is_generated {
            generated_id(tenant, &self.user, &request_id)
        } else {
            ConversationId::parse(request.conversation_id)?
        };
        // Ids with ':' are the derived ones, such as `direct:ann,bob`.
        if !id.is_group() {
            let message = "only groups are created; choose an id without ':'";
            return Err(Failure::new(Reason::InvalidId, message).with("field", "conversation id"));
        }

        let name = ConversationName::parse(request.name)?;
        let kind = enum_value("conversation kind", request.kind)?;
        let kind = twin!(kind, v1::ConversationKind => ConversationKind {
            Group, Channel, Room, SupportTeam;
            Unspecified => ConversationKind::Group,
            Direct | Support | Broadcast | Posts | Thread => {
                let message = format!("conversations of kind {} cannot be created", request.kind);
                return Err(Failure::new(Reason::InvalidRequest, message));
            }
        });

        // A reserved prefix applies in each tenant, so the check gets the id without the tenant's
        // prefix. An id of another tenant leaves an empty text, which is rejected as an id.
        let in_tenant = id.as_str().strip_prefix(tenant.prefix());
        let in_tenant = ConversationId::copied(in_tenant.unwrap_or_default())?;
        self.check_not_reserved(kind, (!is_generated).then_some(&in_tenant))?;
        let update = request.update.unwrap_or_default();
        self.gateway
            .intake
            .check_attribute_names(&self.caller, update.attributes.keys())?;
        let settings = Box::new(first_settings(kind, update)?);
        let members = members::first_members(&self.user, request.member_ids)?;

        // The request is valid. The following steps need other shards.
        // The avatar gets its reference before the group is stored, so the group never names a
        // deleted file. Each member's consent decides whether they are added or only invited.
        let picture = settings.avatar_url.as_ref();
        let (intake, holder) = (&self.gateway.intake, Holder::Conversation(id.clone()));
        intake
            .check_group_limit(self.actor(), &id, self.deadline)
            .await?;
        intake
            .store_picture(holder, self.actor(), Uploaders::User, picture)
            .await?;
        let is_new = true;
        let consent = self
            .gateway
            .intake
            .ask_for_consent(self.actor(), (&id, is_new), &members, self.deadline)
            .await?;

        let command = CreateGroup {
            conversation: id,
            name,
            creator: self.user.clone(),
            members,
            request_id,
            kind,
            settings,
            consent,
        };
        let created = self.execute(&command).await?;
        Ok(v1::CreateConversationResponse {
            conversation: Some(conversation(&created.summary)),
            invited_ids: user_ids(&created.invited),
        })
    }

    /// Rejects a user whose call would begin a direct conversation or posts, if these are reserved.
    pub(super) async fn check_may_begin(&self, id: &ConversationId) -> Result<(), Failure> {
        let intake = &self.gateway.intake;
        intake
            .check_may_begin(self.actor(), id, self.deadline)
            .await
    }

    /// Rejects a user who creates what is reserved for the application backend.
    /// `chosen_id` lacks the tenant's prefix. It is `None` for a generated id, which is never
    /// rejected.
    fn check_not_reserved(
        &self,
        kind: ConversationKind,
        chosen_id: Option<&ConversationId>,
    ) -> Result<(), Failure> {
        let rules = &self.gateway.limits.consent;
        let message = if !ConsentRules::apply_to(&self.caller) {
            return Ok(());
        } else if rules.reserves_kind(kind) {
            "only the application backend creates conversations of this kind; choose another kind"
        } else if chosen_id.is_some_and(|id| rules.reserves_id(id)) {
            "the id is reserved for the application backend; choose another one, or leave it empty"
        } else {
            return Ok(());
        };
        Err(Failure::new(Reason::NotAllowed, message))
    }

    pub(super) async fn get_conversation(
        self,
        request: v1::GetConversationRequest,
    ) -> Result<v1::GetConversationResponse, Failure> {
        if request.preview {
            self.gateway.router.require(ClusterVersion::V2)?;
        }
        let query = query::Conversation {
            user: self.user.clone(),
            conversation: ConversationId::parse(request.conversation_id)?,
            with_invitations: true,
            with_preview: request.preview,
        };
        let message_change_window_ms = Some(self.change_window_ms());
        let id = query.conversation.clone();
        let mut conversation = self.query(query).await?;
        // The shard also returns a code whose creator's credential has ended. No user could join
        // with it, so it is not shown.
        let code = &mut conversation.invite_code;
        if !self.is_invite_code_valid(&id, code).await? {
            code.clear();
        }
        Ok(v1::GetConversationResponse {
            conversation: Some(conversation),
            message_change_window_ms,
        })
    }
}

/// Default of `retention_entries` for rooms.
const ROOM_ENTRIES: u32 = 1_000;
/// Default of `retention_days` for rooms.
const ROOM_DAYS: u32 = 1;

/// Adds the defaults of a kind to the settings of a new conversation.
fn first_settings(
    kind: ConversationKind,
    update: v1::ConversationUpdate,
) -> Result<SettingsChange, Failure> {
    let given = SettingsChange {
        // `CreateConversation` has its own field for the name.
        name: None,
        ..settings(update)?
    };
    Ok(match kind {
        ConversationKind::Direct
        | ConversationKind::Group
        | ConversationKind::Support
        | ConversationKind::Broadcast
        | ConversationKind::Posts
        | ConversationKind::Thread => given,
        // Each member reads the conversations of all customers, so only admins add members.
        ConversationKind::SupportTeam => SettingsChange {
            add_members_permission: given
                .add_members_permission
                .or(Some(GroupPermission::Admins)),
            ..given
        },
        ConversationKind::Channel => SettingsChange {
            send_permission: given.send_permission.or(Some(GroupPermission::Admins)),
            history_visibility: given
                .history_visibility
                .or(Some(HistoryVisibility::FromStart)),
            join_rule: given.join_rule.or(Some(JoinRule::Public)),
            // A channel is a large group from the start: its messages go to no inbox.
            large_group_threshold: given.large_group_threshold.or(Some(0)),
            ..given
        },
        ConversationKind::Room => SettingsChange {
            add_members_permission: given
                .add_members_permission
                .or(Some(GroupPermission::Admins)),
            history_visibility: given
                .history_visibility
                .or(Some(HistoryVisibility::FromStart)),
            retention_days: given.retention_days.or(Some(ROOM_DAYS)),
            retention_entries: given.retention_entries.or(Some(ROOM_ENTRIES)),
            ..given
        },
    })
}

/// Generates the id of a group whose creator did not choose one. A retry gets the same id.
pub(crate) fn generated_id(
    tenant: Tenant<'_>,
    creator: &UserId,
    request_id: &RequestId,
) -> ConversationId {
    // The zero byte keeps ("alice", "r1") and ("alic", "er1") apart.
    let seed = [creator.as_bytes(), request_id.as_bytes()].join(&0);
    let hash = xxh3_128(&seed) >> (u128::BITS - GENERATED_ID_BITS);
    let digits = GENERATED_ID_BITS as usize / 4;
    let id = format!("{}g{hash:0digits$x}", tenant.prefix());
    ConversationId::parse(id).expect("a tenant leaves room for a letter and the digits")
}

#[cfg(test)]
mod tests {
    use carillon_core::tenants::{TENANT_BYTES_MAX, Tenancy};

    use super::*;

    #[test]
    fn generated_id_has_room_for_the_longest_tenant() {
        let tenancy = Tenancy::with_separator('.').expect("a separator");
        let user = UserId::parse("t".repeat(TENANT_BYTES_MAX) + ".ann").expect("an id");
        let tenant = tenancy.tenant_of(user.as_str()).expect("a tenant");
        let id = generated_id(tenant, &user, &RequestId::copied("r1").expect("an id"));
        assert!(tenant.has(id.as_str()));
    }

    #[test]
    fn generated_id_depends_on_caller_and_request_id() {
        let id = |user: &str, request: &str| {
            generated_id(
                Tenant::default(),
                &UserId::copied(user).expect("an id"),
                &RequestId::copied(request).expect("an id"),
            )
        };
        assert_eq!(id("alice", "r1"), id("alice", "r1"));
        assert_eq!(id("alice", "r1").as_str().len(), 25);
        assert_ne!(id("alice", "r1"), id("alice", "r2"));
        assert_ne!(id("alice", "r1"), id("alic", "er1"));
    }
}
