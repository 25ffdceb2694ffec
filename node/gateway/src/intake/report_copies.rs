//! Adds to a report what other shards have of its evidence: the reported user's profile, and the
//! originals of reposts. The report's own shard copies the rest.
//!
//! The copies show files, so the report needs its own references to these. Otherwise the reported user
//! could have them deleted. Only moderators see a report, so the reads check no access.

use carillon_api::error::Failure;
use carillon_core::command::{ChangeFile, CreateReport};
use carillon_core::files::{CONTENT_FILES_MAX, FileChange, FileName, Holder, MediaId, named_files};
use carillon_core::moderation::reports::{OriginalCopy, ProfileCopy, ReportSubject};
use carillon_core::version::ClusterVersion;
use carillon_core::{CommandError, Seq, TimestampMs, UserId};
use carillon_proto::v1;
use carillon_routing::query::{self, MessageRef};
use prost::Message as _;
use tokio::time::Instant;

use crate::intake::Intake;
use crate::intake::reposts::{repost_of, source_of};

impl Intake {
    /// Creates a report of a user or a filter, with `profile` and `originals` filled in.
    /// Returns a rejection as the inner error, because the caller retries after `CopiesUnpaid`.
    /// It names the size of the copies, which the reporter's storage budget pays.
    pub(crate) async fn copy_and_report(
        &self,
        mut command: CreateReport,
        deadline: Instant,
    ) -> Result<Result<(), CommandError>, Failure> {
        command.profile = self.copy_profile(&command.subject, deadline).await?;
        command.originals = self.copy_originals(&command.subject, deadline).await?;
        Ok(self.shards.router.command(&command, deadline).await?)
    }

    async fn copy_profile(
        &self,
        subject: &ReportSubject,
        deadline: Instant,
    ) -> Result<Option<Box<ProfileCopy>>, Failure> {
        let Some(user) = subject.user() else {
            return Ok(None);
        };
        let query = query::Users::of(vec![user.clone()]);
        let found = self.shards.query(query, deadline).await?.pop();
        let copy = found
            .and_then(|user| user.profile)
            .map(|profile| ProfileCopy {
                changed_at: TimestampMs(profile.changed_at_ms),
                encoded: profile.encode_to_vec().into(),
            });
        if let Some(file) = copy.as_ref().and_then(ProfileCopy::avatar) {
            self.hold(file, subject.holder(), user, deadline).await?;
        }
        Ok(copy.map(Box::new))
    }

    async fn copy_originals(
        &self,
        subject: &ReportSubject,
        deadline: Instant,
    ) -> Result<Vec<(Seq, OriginalCopy)>, Failure> {
        let mut copies = Vec::new();
        let has_reposts = self.shards.router.require(ClusterVersion::V2).is_ok();
        let Some(posts) = subject
            .conversation()
            .filter(|id| id.is_posts() && has_reposts)
        else {
            return Ok(copies);
        };
        for seq in subject.seqs() {
            let post = self
                .read_unrestricted((posts.clone(), *seq), deadline)
                .await?;
            let Some(repost) = post.content().and_then(repost_of) else {
                continue;
            };
            let original = self.read_unrestricted(source_of(repost)?, deadline).await?;
            // A deleted original has no content.
            let Some(content) = original.content() else {
                continue;
            };
            let copy = OriginalCopy {
                sender: UserId::copied(&original.sender_id)?,
                at: TimestampMs(original.sent_at_ms),
                content: content.encode_to_vec().into(),
            };
            for file in named_files(&copy.content)
                .into_keys()
                .take(CONTENT_FILES_MAX)
            {
                self.hold(file, subject.holder(), &copy.sender, deadline)
                    .await?;
            }
            copies.push((*seq, copy));
        }
        Ok(copies)
    }

    /// Reads a message as the application backend does. It is empty if it does not exist.
    async fn read_unrestricted(
        &self,
        message: MessageRef,
        deadline: Instant,
    ) -> Result<v1::Message, Failure> {
        let query = query::MessagesByRef {
            refs: vec![message],
            user: None,
            previews: false,
        };
        let mut answer = self.shards.query(query, deadline).await?;
        Ok(answer.messages.pop().unwrap_or_default())
    }

    /// Gives a file a reference of the report's holder. A deleted file must not prevent the report.
    async fn hold(
        &self,
        file: MediaId,
        holder: Holder,
        by: &UserId,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let change = FileChange::Refer {
            holder,
            by: by.clone(),
            name: FileName::default(),
        };
        let refer = ChangeFile { file, change };
        _ = self.shards.router.command(&refer, deadline).await?;
        Ok(())
    }
}
