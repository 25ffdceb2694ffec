//! The first message of a direct conversation. It needs the recipient's consent and the sender's
//! budget, which are in the shards of the two users.
//!
//! Only the conversation's shard knows that a message is the first, and it rejects such a message
//! with [`CommandError::NeedsLookup`]. So all later messages cost one command. The first reply to
//! an offloaded root takes the same way, because only the cold tier knows the root's sender.
//!
//! *Consent* is the recipient's setting `can_message`, and the *budget* is the number of strangers
//! whom the sender may contact in a day. A *root* is the message to which a thread replies. It is
//! *offloaded* once it has moved to the *cold tier*, an object store that commands cannot read.
//!
//! The outer error of each result is a failure to reach a shard. The inner one is the shard's
//! rejection.

use carillon_core::command::{BeginThread, SendMessage, SendMessageRef, SpendBudget};
use carillon_core::contacts::consent::Who;
use carillon_core::users::budget::Expense;
use carillon_core::{CommandError, ConversationId, Seq, UserId};
use carillon_proto::v1;
use tokio::time::Instant;

use crate::operation::{CommandResult, OperationError};
use crate::query;
use crate::router::Router;

/// The rules for the first messages of a sender.
#[derive(Debug, Clone, Copy)]
pub struct FirstMessageRules {
    /// The `can_message` of recipients who have not chosen one.
    pub default_can_message: Who,
    /// The sender's budget of new contacts per day; `None`: no limit.
    pub new_contacts_per_day: Option<u32>,
    /// Whether the application backend must have begun the conversation.
    pub is_reserved: bool,
}

impl Router {
    /// Rejects a user's write to a direct conversation or to posts that do not exist yet.
    /// It is for apps that *reserve* the beginning of such conversations for their backend.
    pub async fn check_begun(
        &self,
        conversation: &ConversationId,
        user: &UserId,
        deadline: Instant,
    ) -> Result<Result<(), CommandError>, OperationError> {
        // A user who asks to follow cannot read the posts yet, so the check reads as their author.
        let reader = conversation.author().unwrap_or_else(|| user.clone());
        // A stale state may allow the write. The leader asks a quorum only before it rejects.
        let query = query::ReadCheck::without_quorum(reader, conversation.clone());
        Ok(match self.query(query, deadline).await? {
            Err(CommandError::ConversationNotFound | CommandError::NotAMember) => {
                Err(CommandError::ReservedKind)
            }
            answer => answer.map(|_| ()),
        })
    }

    /// Sends a message that may be the first of its conversation.
    pub async fn send_message(
        &self,
        message: SendMessageRef<'_>,
        rules: FirstMessageRules,
        deadline: Instant,
    ) -> Result<CommandResult<SendMessage>, OperationError> {
        match self.command(&message, deadline).await? {
            Err(CommandError::NeedsLookup) => {
                Box::pin(self.send_first_message(message, rules, deadline)).await
            }
            result => Ok(result),
        }
    }

    /// Sends a message that was rejected with [`CommandError::NeedsLookup`].
    /// It does not return that error for a direct conversation, because it supplies the setting.
    pub async fn send_first_message(
        &self,
        message: SendMessageRef<'_>,
        rules: FirstMessageRules,
        deadline: Instant,
    ) -> Result<CommandResult<SendMessage>, OperationError> {
        if let Some(root) = message.conversation.root() {
            return self.send_first_reply(message, root, deadline).await;
        }
        let recipient = match message.conversation.direct_pair() {
            Some((first, second)) if first == *message.sender => second,
            Some((first, _)) => first,
            None => return Ok(Err(CommandError::ConversationNotFound)),
        };
        // A conversation may exist and still await its first message, after a contact request.
        if rules.is_reserved {
            let begun = self.check_begun(message.conversation, message.sender, deadline);
            if let Err(error) = begun.await? {
                return Ok(Err(error));
            }
        }
        let user = recipient.clone();
        let can_message = match self.query(query::Settings { user }, deadline).await? {
            Ok(settings) => settings.can_message.unwrap_or(rules.default_can_message),
            Err(error) => return Ok(Err(error)),
        };
        // With any other setting, the conversation rejects the message of a stranger, so only this
        // one costs budget. The budget marks each recipient, so a retry spends nothing.
        if let (Who::Everyone, Some(new_contacts_per_day)) =
            (can_message, rules.new_contacts_per_day)
        {
            let spend = SpendBudget {
                user: message.sender.clone(),
                expense: Expense::Contacts(vec![recipient]),
                per_day: new_contacts_per_day.into(),
            };
            if let Err(error) = self.command(&spend, deadline).await? {
                return Ok(Err(error));
            }
        }

        // With the setting in the command, the conversation's shard can decide.
        let checked = SendMessageRef {
            can_message: Some(can_message),
            ..message
        };
        self.command(&checked, deadline).await
    }

    /// Reads the root as the reply's sender, begins the thread with the root's sender, and sends
    /// again.
    async fn send_first_reply(
        &self,
        reply: SendMessageRef<'_>,
        (parent, root): (ConversationId, Seq),
        deadline: Instant,
    ) -> Result<CommandResult<SendMessage>, OperationError> {
        let seqs = v1::Seqs { seqs: vec![root.0] };
        let query = query::Messages {
            user: reply.sender.clone(),
            conversation: parent,
            request: v1::ListMessagesRequest {
                start: Some(v1::list_messages_request::Start::Seqs(seqs)),
                page_size: 1,
                ..Default::default()
            },
        };
        let root = match self.query(query, deadline).await? {
            Ok((mut page, _)) => page.messages.pop(),
            Err(error) => return Ok(Err(error)),
        };
        // The placeholder of a lost root has no sender.
        let Some(root_sender) = root.and_then(|root| UserId::parse(root.sender_id).ok()) else {
            return Ok(Err(CommandError::MessageNotFound));
        };
        let begin = BeginThread {
            conversation: reply.conversation.clone(),
            root_sender,
        };
        match self.command(&begin, deadline).await? {
            Ok(()) => self.command(&reply, deadline).await,
            Err(error) => Ok(Err(error)),
        }
    }
}
