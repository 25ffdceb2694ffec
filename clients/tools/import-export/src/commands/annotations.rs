//! Imports the reactions and pins of a conversation. The cluster skips those that it has, so each
//! run sends all of them.
//!
//! *Annotations* are these reactions and pins. The file numbers its messages by *index*, and the
//! cluster by *seq*. `Progress::seq_of` maps them, so the messages must be imported first. The
//! annotations of a message that the cluster lacks are skipped.

use carillon_client::ClientError;
use carillon_client::proto as v1;
use carillon_import_export::{ExportedConversation, Message, Omission};
use carillon_proto::limits::IMPORTED_MAX;

use super::context::{Import, RETRIES_MAX};
use super::progress::Progress;

/// The annotations of the next call.
struct Batch<'a> {
    import: &'a Import<'a>,
    conversation: &'a str,
    annotations: Vec<v1::ImportedAnnotation>,
    /// The location of each annotation's message.
    locations: Vec<String>,
}

/// Imports the annotations of the messages that the cluster has.
pub(super) async fn import<'a>(
    import: &'a Import<'a>,
    exported: &'a ExportedConversation,
    progress: &'a Progress<'_>,
) -> anyhow::Result<()> {
    // The first member is the owner. A conversation without members was omitted when the file was
    // read.
    let (timeline, owner) = (progress.timeline, &exported.conversation.members[0]);
    let mut batch = Batch {
        import,
        conversation: progress.id,
        annotations: Vec::new(),
        locations: Vec::new(),
    };
    // Some formats do not say who has pinned a message.
    let or_owner = |user: &String| if user.is_empty() { owner } else { user }.clone();
    // Pins that the file lists apart from their messages. A pin may belong to another timeline, the
    // parent or a thread, which has its own call of this function.
    for pin in &exported.pins {
        if let Some(index) = timeline.index_of(&pin.message)?
            && let Some(seq) = progress.seq_of(index)
        {
            let message = timeline.message(index)?;
            let by = (or_owner(&pin.user), pin.at_ms);
            batch.push((seq, &message), by, None).await?;
        }
    }
    // Without annotations, this avoids reading each message from the disk.
    for index in (0..timeline.messages).take_while(|_| exported.has_annotations) {
        let Some(seq) = progress.seq_of(index) else {
            continue;
        };
        let message = timeline.message(index)?;
        if message.is_pinned {
            let by = (or_owner(&message.pinned_by), message.pinned_at_ms);
            batch.push((seq, &message), by, None).await?;
        }
        for reaction in &message.reactions {
            for (number, user) in reaction.user_ids.iter().enumerate() {
                let at_ms = reaction.reacted_at_ms.get(number).copied();
                let by = (user.clone(), at_ms.unwrap_or_default());
                let reaction = Some(reaction.reaction.clone());
                batch.push((seq, &message), by, reaction).await?;
            }
        }
    }
    Ok(batch.send().await?)
}

impl Batch<'_> {
    /// Adds a reaction, or a pin for `None`.
    /// An unknown time, which is 0, becomes that of the message. So does any earlier time.
    async fn push(
        &mut self,
        (seq, message): (u64, &Message),
        (user_id, at_ms): (String, i64),
        reaction: Option<String>,
    ) -> Result<(), ClientError> {
        let is_erased = self.import.accounts.deleted.contains(&user_id);
        let annotation = v1::ImportedAnnotation {
            seq,
            user_id,
            added_at_ms: at_ms.max(message.sent_at_ms),
            reaction,
        };
        // What an erasure has removed must not return.
        if is_erased {
            self.omit(&annotation, &message.location(), "the user is deleted");
            return Ok(());
        }
        self.annotations.push(annotation);
        self.locations.push(message.location());
        if self.annotations.len() == IMPORTED_MAX {
            self.send().await?;
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<(), ClientError> {
        if self.annotations.is_empty() {
            return Ok(());
        }
        let request = v1::ImportAnnotationsRequest {
            conversation_id: self.conversation.to_owned(),
            annotations: std::mem::take(&mut self.annotations),
        };
        let (locations, mut retries) = (std::mem::take(&mut self.locations), 0);

        // The client has already waited within each call, so these retries need no pause. They
        // outlast an election.
        let response = loop {
            match self.import.backend.call(request.clone()).await {
                Err(error) if error.is_transient() && retries < RETRIES_MAX => retries += 1,
                response => break response?,
            }
        };
        // The cluster stores the valid annotations, and names the others by their index in the
        // request.
        for rejected in response.rejected {
            let mut sent = request.annotations.iter().zip(&locations);
            if let Some((annotation, location)) = sent.nth(rejected.index as usize) {
                self.omit(annotation, location, &rejected.message);
            }
        }
        Ok(())
    }

    fn omit(&self, annotation: &v1::ImportedAnnotation, location: &str, why: &str) {
        let what = match annotation.reaction {
            Some(_) => Omission::Reaction,
            None => Omission::Pin,
        };
        let location = format!("{location}, user {}: {why}", annotation.user_id);
        self.import.omissions.add(what, &location);
    }
}
