//! Contacts and blocks: `AddContact`, `DeleteContact`, `UpdateContact`, `BlockUser`, `UnblockUser`
//! and `ListContacts`.
//!
//! The relation of two users is stored with their direct conversation. The caller's contact list is
//! in the caller's shard, and the other user's shard records a block, too. A call returns after all
//! its changes. If one of them fails, the caller can repeat the call.

use carillon_api::convert::{contact, enum_value};
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::text;
use carillon_core::command::{ChangeRelation, UpdateBlocker, UpdateContact, UpdateFollow};
use carillon_core::contacts::{
    BlockMode, ContactChange, NICKNAME_BYTES_MAX, REQUEST_MESSAGE_BYTES_MAX, RelationChange,
    TAG_BYTES_MAX, TAGS_MAX,
};
use carillon_core::records::{BlockerRecord, FollowRecord};
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1;

use crate::unary::Call;

impl Call {
    /// Changes the relation between the caller and another user. Returns the caller's contact, and
    /// the `seq` of the system message or 0 if there is none.
    async fn change_relation(
        &self,
        other: &UserId,
        change: RelationChange,
    ) -> Result<(v1::Contact, u64), Failure> {
        if *other == self.user {
            let message = "a user cannot be their own contact or block themselves; name another";
            return Err(Failure::new(Reason::InvalidId, message).with("field", "user id"));
        }

        let conversation = ConversationId::direct(&self.user, other);
        // A request begins a direct conversation, which the app may reserve for its backend. It
        // also counts against the caller's daily budget of new contacts.
        if matches!(change, RelationChange::Request(_)) {
            self.check_may_begin(&conversation).await?;
            let others = std::slice::from_ref(other);
            self.gateway
                .intake
                .spend_budget(self.actor(), others, self.deadline)
                .await?;
        }

        // The conversation's shard decides first. The other shards get copies of its result, with a
        // version, so that a late copy does not replace a newer one.
        let command = ChangeRelation {
            conversation,
            actor: self.user.clone(),
            change,
        };
        let changed = self.execute(&command).await?;
        let contact = self.save_contact(other, ContactChange::Status(changed.status));
        let system_message_seq = changed.system_message_seq.unwrap_or_default();
        let contact = contact.await?;

        // A block or its end is also recorded in the other user's shard.
        if matches!(command.change, RelationChange::Block(_)) {
            let command = UpdateBlocker {
                user: other.clone(),
                blocker: self.user.clone(),
                record: BlockerRecord {
                    version: changed.status.version,
                    is_blocking: changed.status.block_mode.is_some(),
                },
            };
            self.execute(&command).await?;
            // Only now does the other user's shard hide or show the posts, so the caller's streams
            // must read the feed again. This command tells them if the caller has a follow record.
            // Its empty record changes nothing, because a shard stores only a newer version.
            let command = UpdateFollow {
                user: self.user.clone(),
                author: other.clone(),
                record: FollowRecord::default(),
            };
            self.execute(&command).await?;
        }
        Ok((contact, system_message_seq.0))
    }

    /// Changes an entry of the caller's contact list, and returns it.
    async fn save_contact(
        &self,
        other: &UserId,
        change: ContactChange,
    ) -> Result<v1::Contact, Failure> {
        let command = UpdateContact {
            user: self.user.clone(),
            contact: other.clone(),
            change,
        };
        let record = self.execute(&command).await?;
        Ok(contact(other, &record))
    }

    pub(super) async fn add_contact(
        self,
        request: v1::AddContactRequest,
    ) -> Result<v1::AddContactResponse, Failure> {
        let other = UserId::parse(request.user_id)?;
        let message =
            text::<REQUEST_MESSAGE_BYTES_MAX>("request_message_bytes_max", request.message)?;
        let (contact, system_message_seq) = self
            .change_relation(&other, RelationChange::Request(message))
            .await?;
        Ok(v1::AddContactResponse {
            contact: Some(contact),
            system_message_seq,
        })
    }

    pub(super) async fn delete_contact(
        self,
        request: v1::DeleteContactRequest,
    ) -> Result<v1::DeleteContactResponse, Failure> {
        let other = UserId::parse(request.user_id)?;
        let (contact, _) = self.change_relation(&other, RelationChange::Delete).await?;
        Ok(v1::DeleteContactResponse {
            contact: Some(contact),
        })
    }

    pub(super) async fn block_user(
        self,
        request: v1::BlockUserRequest,
    ) -> Result<v1::BlockUserResponse, Failure> {
        let block_mode = match enum_value("block mode", request.block_mode)? {
            v1::BlockMode::Unspecified | v1::BlockMode::Reject => BlockMode::Reject,
            // The blocked user does not notice a shadow block.
            v1::BlockMode::Shadow => BlockMode::Shadow,
        };
        let other = UserId::parse(request.user_id)?;
        let change = RelationChange::Block(Some(block_mode));
        let (contact, _) = self.change_relation(&other, change).await?;
        // A block also declines the user's open invitations. But this may be a retry, and the block
        // may have ended since the first attempt.
        if contact.block_mode() != v1::BlockMode::Unspecified {
            self.decline_invitations_from(&other).await?;
        }
        Ok(v1::BlockUserResponse {
            contact: Some(contact),
        })
    }

    pub(super) async fn unblock_user(
        self,
        request: v1::UnblockUserRequest,
    ) -> Result<v1::UnblockUserResponse, Failure> {
        let other = UserId::parse(request.user_id)?;
        let (contact, _) = self
            .change_relation(&other, RelationChange::Block(None))
            .await?;
        Ok(v1::UnblockUserResponse {
            contact: Some(contact),
        })
    }

    pub(super) async fn update_contact(
        self,
        request: v1::UpdateContactRequest,
    ) -> Result<v1::UpdateContactResponse, Failure> {
        let other = UserId::parse(request.user_id)?;
        let nickname = request.nickname;
        let nickname =
            nickname.map(|nickname| text::<NICKNAME_BYTES_MAX>("nickname_bytes_max", nickname));
        let tags = match request.tags {
            Some(v1::Tags { tags }) if tags.len() > TAGS_MAX => {
                let (max, actual) = (TAGS_MAX as u64, tags.len() as u64);
                return Err(Failure::argument_limit("tags_max", max, actual));
            }
            Some(v1::Tags { tags }) => {
                let tags = tags.into_iter();
                let tags = tags.map(|tag| text::<TAG_BYTES_MAX>("tag_bytes_max", tag));
                Some(tags.collect::<Result<_, _>>()?)
            }
            None => None,
        };
        let notes = ContactChange::Notes {
            nickname: nickname.transpose()?,
            tags,
        };
        Ok(v1::UpdateContactResponse {
            contact: Some(self.save_contact(&other, notes).await?),
        })
    }

    pub(super) async fn list_contacts(
        self,
        request: v1::ListContactsRequest,
    ) -> Result<v1::ListContactsResponse, Failure> {
        if v1::ContactFilter::try_from(request.filter).is_err() {
            let message = format!("unknown contact filter {}", request.filter);
            return Err(Failure::new(Reason::InvalidFilter, message));
        }
        self.read(request).await
    }
}
