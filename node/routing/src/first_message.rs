//! The first message of a direct conversation. It needs the recipient's consent and the sender's
//! budget, which are in the shards of the two users.
//!
//! Only the conversation's shard knows that a message is the first, and it rejects such a message
//! with [`CommandError::NeedsLookup`]. So all later messages cost one command. The first reply to
//! an offloaded root takes the same way, because only the cold tier knows the root's sender. So does a
//! mention in posts or in a channel, which reaches a user only if a direct message would.
//!
//! *Consent* is the recipient's setting `can_message`, and the *budget* is the number of strangers
//! whom the sender may contact in a day. A *root* is the message to which a thread replies. It is
//! *offloaded* once it has moved to the *cold tier*, an object store that commands cannot read.
//!
//! The outer error of each result is a failure to reach a shard. The inner one is the shard's
//! rejection.

use carillon_core::command::{
    BeginThread, CountMentions, SendMessage, SendMessageRef, SpendBudget,
};
use carillon_core::contacts::consent::Who;
use carillon_core::timeline::delivery::Mentions;
use carillon_core::users::budget::Expense;
use carillon_core::{CommandError, ConversationId, Seq, UserId};
use carillon_proto::v1;
use futures_util::future::try_join_all;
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

/// Whether [`Router::send_after_lookup`] can overcome the rejection of a message.
pub fn needs_lookup(rejection: &CommandError) -> bool {
    matches!(
        rejection,
        CommandError::NeedsLookup | CommandError::MentionsUnchecked
    )
}

/// The users whose answer is true.
fn selected(users: Vec<UserId>, answers: Vec<bool>) -> Vec<UserId> {
    let answered = users.into_iter().zip(answers);
    answered
        .filter_map(|(user, is_selected)| is_selected.then_some(user))
        .collect()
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
            Err(rejection) if needs_lookup(&rejection) => {
                Box::pin(self.send_after_lookup(message, rejection, rules, deadline)).await
            }
            result => Ok(result),
        }
    }

    /// Reads what the shard lacks for a message that it has rejected, and sends the message again.
    pub async fn send_after_lookup(
        &self,
        message: SendMessageRef<'_>,
        rejection: CommandError,
        rules: FirstMessageRules,
        deadline: Instant,
    ) -> Result<CommandResult<SendMessage>, OperationError> {
        let mut result = Err(rejection);
        if result == Err(CommandError::NeedsLookup) {
            result = self.send_first_message(message, rules, deadline).await?;
        }
        if result != Err(CommandError::MentionsUnchecked) {
            return Ok(result);
        }

        // The sender's limits come first, because they also bound the number of queries.
        let named = match self.count_mentions(message, rules, deadline).await? {
            Ok(named) => named,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let ask = |user| self.would_reach(message.sender, user, rules, deadline);
        let answers = try_join_all(named.iter().map(ask)).await?;
        let consenting = selected(named, answers);
        let checked = SendMessageRef {
            consenting: Some(&consenting),
            ..message
        };
        self.command(&checked, deadline).await
    }

    /// The users whom a message mentions, as far as its sender's limits allow.
    async fn count_mentions(
        &self,
        message: SendMessageRef<'_>,
        rules: FirstMessageRules,
        deadline: Instant,
    ) -> Result<Result<Vec<UserId>, CommandError>, OperationError> {
        let mut named = Mentions::named(message.content);
        named.retain(|user| user != message.sender);
        // The author of the post has allowed comments, and costs nothing.
        let author = message.conversation.parent_or_self().author();
        let (mut free, mentioned): (Vec<_>, Vec<_>) = named
            .into_iter()
            .partition(|user| Some(user) == author.as_ref());
        let budget = rules.new_contacts_per_day.filter(|_| !mentioned.is_empty());
        let Some(new_contacts_per_day) = budget else {
            free.extend(mentioned);
            return Ok(Ok(free));
        };
        let count = CountMentions {
            user: message.sender.clone(),
            mentioned,
            new_contacts_per_day,
        };
        let reply = self.command(&count, deadline).await?;
        Ok(reply.map(|reply| [free, selected(count.mentioned, reply.accepted)].concat()))
    }

    /// Whether a direct message of `sender` would reach `user`.
    async fn would_reach(
        &self,
        sender: &UserId,
        user: &UserId,
        rules: FirstMessageRules,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let settings = self.query(query::Settings { user: user.clone() }, deadline);
        let can_message = match settings.await? {
            Ok(settings) if !rules.is_reserved => settings.can_message,
            _ => Some(Who::Nobody),
        };
        let query = query::MayMessage {
            conversation: ConversationId::direct(sender, user),
            sender: sender.clone(),
            can_message: can_message.unwrap_or(rules.default_can_message),
        };
        Ok(self.query(query, deadline).await? == Ok(true))
    }

    /// Sends a message that was rejected with [`CommandError::NeedsLookup`].
    /// It does not return that error for a direct conversation, because it supplies the setting.
    async fn send_first_message(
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
