//! `CreateInviteCode` and `DeleteInviteCode`, and the invitations that a block declines.
//!
//! An *invitation* is a member's offer to one user. An *invite code* is a group's secret, with
//! which any user joins by link. Both are *grants* of a member, the *grantor*. A grant stores the
//! *credential*, the token or key, of the call that made it. It ends when that credential is
//! revoked, so a thief of a token leaves no way into the group.

use carillon_api::error::Failure;
use carillon_api::limits::{PAGE_ENTRIES_MAX, text};
use carillon_clock::now;
use carillon_core::command::{DeclineInvitation, SetInviteCode};
use carillon_core::read::RowFilter;
use carillon_core::users::credential::{Credential, TrustedKeys as _};
use carillon_core::{ConversationId, Seq, TimestampMs, UserId};
use carillon_ports::security::credential_of;
use carillon_proto::v1;
use carillon_routing::query;

use crate::unary::Call;

impl Call {
    /// Declines the caller's invitations from one user, who sees an ordinary decline.
    pub(super) async fn decline_invitations_from(&self, inviter: &UserId) -> Result<(), Failure> {
        let mut query = query::ConversationList {
            user: self.user.clone(),
            filter: RowFilter::Invitations,
            after: None,
            limit: PAGE_ENTRIES_MAX,
            now: now(),
            // Summaries add the counts of large groups, which this search does not need.
            summaries: Default::default(),
        };

        loop {
            let list = self.query(query.clone()).await?;
            // Only the group's shard knows the inviter. `Seq(0)` reads the group without a message.
            let refs = list
                .rows
                .iter()
                .map(|row| (row.conversation.clone(), Seq(0)));
            let shown = self.resolver().previews(&refs.collect::<Vec<_>>()).await?;
            for (id, group) in shown.conversations {
                if group.inviter_id == inviter.as_str() {
                    let command = DeclineInvitation {
                        conversation: ConversationId::parse(id)?,
                        user: self.user.clone(),
                        inviter: inviter.clone(),
                    };
                    self.execute(&command).await?;
                }
            }

            let Some(last) = list.rows.last().filter(|_| list.more) else {
                return Ok(());
            };
            query.after = Some(last.cursor());
        }
    }

    pub(super) async fn create_invite_code(
        self,
        request: v1::CreateInviteCodeRequest,
    ) -> Result<v1::CreateInviteCodeResponse, Failure> {
        // The generator is cryptographically secure.
        let mut invite_code = format!("{:032x}", rand::random::<u128>());
        let conversation = ConversationId::copied(&request.conversation_id)?;
        self.set_invite_code(request.conversation_id, invite_code.clone())
            .await?;
        // A call that is repeated with its idempotency key changes nothing. The group then has the
        // code of the first attempt, so return the stored one. But do not return a code that
        // another member has set meanwhile.
        let stored = self.query(query::GroupInviteCode { conversation }).await?;
        if let Some(stored) = stored.filter(|stored| stored.creator == self.user) {
            stored.code.as_str().clone_into(&mut invite_code);
        }
        Ok(v1::CreateInviteCodeResponse { invite_code })
    }

    pub(super) async fn delete_invite_code(
        self,
        request: v1::DeleteInviteCodeRequest,
    ) -> Result<v1::DeleteInviteCodeResponse, Failure> {
        self.set_invite_code(request.conversation_id, String::new())
            .await?;
        Ok(v1::DeleteInviteCodeResponse {})
    }

    /// Whether the group has this invite code, and the credential that created it is still trusted.
    /// The group's shard knows neither the keys nor the revoked tokens.
    pub(super) async fn is_invite_code_valid(
        &self,
        group: &ConversationId,
        code: &str,
    ) -> Result<bool, Failure> {
        if code.is_empty() {
            return Ok(false);
        }
        let conversation = group.clone();
        let known = self.query(query::GroupInviteCode { conversation }).await?;
        let Some(known) = known.filter(|known| known.code.as_str() == code) else {
            return Ok(false);
        };
        let creator = std::slice::from_ref(&known.creator);
        let accounts = self.gateway.accounts.users(creator, self.deadline).await?;
        Ok(accounts.first().is_some_and(|account| {
            self.trusts_grant(group, (&known.creator, account), known.credential)
        }))
    }

    /// Whether the credential of an invitation or an invite code is still trusted.
    /// It is not if the grantor's tokens were revoked since, or if its key is no longer trusted.
    /// `account` must be that of the grantor.
    pub(super) fn trusts_grant(
        &self,
        group: &ConversationId,
        (grantor, account): (&UserId, &v1::User),
        credential: Credential,
    ) -> bool {
        let keys = &self.gateway.admission.security;
        !credential.is_revoked(Some(TimestampMs(account.tokens_revoked_before_ms)))
            && keys.trusts(credential, grantor, Some(group))
    }

    /// Replaces the group's code. An empty code deletes it.
    async fn set_invite_code(&self, conversation_id: String, code: String) -> Result<(), Failure> {
        let command = SetInviteCode {
            conversation: ConversationId::parse(conversation_id)?,
            actor: self.user.clone(),
            invite_code: text("invite_code_bytes_max", code)?,
            credential: credential_of(&self.caller),
        };
        self.execute(&command).await
    }
}
