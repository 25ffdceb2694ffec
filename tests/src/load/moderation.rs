//! Rare reports, filters, files, posts and comments beside the devices, with users of their own.
//!
//! Any call may fail: a node may be down, the cluster may lack `[media]`, or the API key a scope.
//! Only a successful read that lacks an acknowledged write is a violation.

use std::time::Duration;

use anyhow::{Context as _, Result};
use carillon_proto::v1;
use carillon_proto::v1::filter::{Action, Pattern};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Phase;
use super::plan::LoadOptions;
use crate::access::Target;
use crate::harness::http_put;
use crate::rpc::{self, CALL_LIMIT};

/// Pause before each round. A round makes one write, and reads all writes of its kind.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Number of rounds with a write. So the writes of each kind fit into one page.
const WRITES_MAX: usize = 60;
/// Time limit for the last read of each kind.
const LAST_READ_LIMIT: Duration = Duration::from_secs(2);
/// Longer texts would pay for filters, and the devices would send less than their test expects.
const FILTERED_TEXT_BYTES_MAX: usize = 1_024;
const FILE: (&str, &str) = ("image/png", "a picture");

#[derive(Debug, Clone, Copy)]
enum Kind {
    Report,
    File,
    Filter,
    Post,
    Comment,
}

/// The acknowledged writes.
pub(super) struct ModerationLoad {
    targets: Vec<Target>,
    kinds: Vec<Kind>,
    seed: u64,
    reported: Vec<String>,
    files: Vec<String>,
    filters: Vec<v1::Filter>,
    /// The authors of one post each, whom [`Self::follower`] follows.
    authors: Vec<String>,
    /// The posts with one comment each: the conversation and the `seq`.
    roots: Vec<(String, u64)>,
}

impl ModerationLoad {
    pub fn new(targets: Vec<Target>, options: &LoadOptions) -> Self {
        let mut kinds = vec![Kind::Report, Kind::File, Kind::Post, Kind::Comment];
        if options.text_bytes <= FILTERED_TEXT_BYTES_MAX {
            kinds.push(Kind::Filter);
        }
        // A short load reaches only the first kinds.
        let first = options.seed % kinds.len() as u64;
        kinds.rotate_left(first as usize);
        Self {
            targets,
            kinds,
            seed: options.seed,
            reported: Vec::new(),
            files: Vec::new(),
            filters: Vec::new(),
            authors: Vec::new(),
            roots: Vec::new(),
        }
    }

    /// Runs while the devices send. Returns the first violation.
    pub async fn run(mut self, mut phase: watch::Receiver<Phase>) -> Option<String> {
        let ends = async {
            let ended = phase.wait_for(|phase| *phase != Phase::Sending).await;
            ended.is_ok_and(|phase| *phase == Phase::Draining)
        };
        let is_draining = tokio::select! {
            violation = self.rounds() => return Some(violation),
            is_draining = ends => is_draining,
        };
        if !is_draining {
            return None;
        }
        let (reports, files, filters) = (self.reported.len(), self.files.len(), self.filters.len());
        let (posts, comments) = (self.authors.len(), self.roots.len());
        println!(
            "acknowledged: {reports} reports, {files} files, {filters} filters, {posts} posts, \
             {comments} comments"
        );
        for kind in &self.kinds {
            let read = self.find_lost(*kind, &self.targets[0]);
            if let Ok(Ok(Some(violation))) = timeout(LAST_READ_LIMIT, read).await {
                return Some(violation);
            }
        }
        None
    }

    /// Returns only with a violation.
    async fn rounds(&mut self) -> String {
        for round in 0..WRITES_MAX {
            sleep(ROUND_INTERVAL).await;
            let kind = self.kinds[round % self.kinds.len()];
            let turn = round / self.kinds.len();
            let target = |turn: usize| self.targets[turn % self.targets.len()].clone();
            let (writer, reader) = (target(turn), target(turn + 1));
            let name = format!("moderated{round}x{}", self.seed);
            // A write that has failed may or may not have taken effect.
            let _ = timeout(CALL_LIMIT, self.write(kind, &writer, name)).await;
            let read = self.find_lost(kind, &reader);
            if let Ok(Ok(Some(violation))) = timeout(CALL_LIMIT, read).await {
                return violation;
            }
        }
        std::future::pending().await
    }

    /// `name` is new, so no budget of a user runs out.
    async fn write(&mut self, kind: Kind, target: &Target, name: String) -> Result<()> {
        match kind {
            Kind::Report => {
                let request = v1::CreateReportRequest {
                    request_id: "report".to_owned(),
                    user_id: name.clone(),
                    reason: v1::ReportReason::Spam.into(),
                    ..Default::default()
                };
                let request = rpc::as_user(&format!("{name}-reporter"), request);
                target.chat().create_report(request).await?;
                self.reported.push(name);
            }
            Kind::File => self.send_file(target, &name).await?,
            Kind::Post => self.post_and_follow(target, name).await?,
            Kind::Comment => self.post_and_comment(target, &name).await?,
            Kind::Filter => {
                let filter = v1::Filter {
                    pattern: Some(Pattern::Word(name)),
                    action: Action::Reject.into(),
                };
                let request = v1::UpdateFiltersRequest {
                    filters: vec![filter.clone()],
                    ..Default::default()
                };
                target.moderation().update_filters(request).await?;
                self.filters.push(filter);
            }
        }
        Ok(())
    }

    fn follower(&self) -> String {
        format!("follower{}", self.seed)
    }

    /// A user posts, and gets a follower. Every second author is popular.
    async fn post_and_follow(&mut self, target: &Target, author: String) -> Result<()> {
        let (mut chat, posts) = (target.chat(), format!("posts:{author}"));
        if self.authors.len().is_multiple_of(2) {
            let request = v1::UpdateConversationRequest {
                conversation_id: posts.clone(),
                update: Some(v1::ConversationUpdate {
                    large_group_threshold: Some(0),
                    ..Default::default()
                }),
            };
            chat.update_conversation(rpc::as_user(&author, request))
                .await?;
        }
        let request = rpc::send_request(&posts, "post", rpc::text("a post"));
        chat.send_message(rpc::as_user(&author, request)).await?;
        let user_id = author.clone();
        let request = rpc::as_user(&self.follower(), v1::FollowRequest { user_id });
        chat.follow(request).await?;
        self.authors.push(author);
        Ok(())
    }

    /// A user posts, and another one comments.
    async fn post_and_comment(&mut self, target: &Target, author: &str) -> Result<()> {
        let (mut chat, posts) = (target.chat(), format!("posts:{author}"));
        let request = v1::UpdateConversationRequest {
            conversation_id: posts.clone(),
            update: Some(rpc::open_replies()),
        };
        chat.update_conversation(rpc::as_user(author, request))
            .await?;
        let post = rpc::as_user(
            author,
            rpc::send_request(&posts, "post", rpc::text("a post")),
        );
        let root = chat.send_message(post).await?.get_ref().seq;
        let comment = rpc::send_request(&rpc::thread_id(&posts, root), "c", rpc::text("a comment"));
        let comment = rpc::as_user(&format!("{author}-commenter"), comment);
        chat.send_message(comment).await?;
        self.roots.push((posts, root));
        Ok(())
    }

    /// Describes a post that does not have and count its comment exactly once.
    async fn find_lost_comment(&self, target: &Target) -> Result<Option<String>> {
        let mut chat = target.chat();
        for (posts, root) in &self.roots {
            let request = rpc::as_user("comment-reader", rpc::seqs_request(posts, [*root]));
            let page = chat.list_messages(request).await?.into_inner();
            let counted = page.messages.first().and_then(rpc::reply_count);
            if counted != Some(1) {
                return Ok(Some(format!(
                    "{root} of {posts} counts {counted:?} comments"
                )));
            }
            let thread = rpc::thread_id(posts, *root);
            let request = rpc::as_user("comment-reader", rpc::list_request(&thread, None));
            let stored = chat.list_messages(request).await?.get_ref().messages.len();
            if stored != 1 {
                return Ok(Some(format!("{thread} has {stored} comments")));
            }
        }
        Ok(None)
    }

    /// A user sends a file, another one forwards it, and the first deletes the message.
    async fn send_file(&mut self, target: &Target, uploader: &str) -> Result<()> {
        let mut chat = target.chat();
        let request = v1::CreateUploadRequest {
            mime_type: FILE.0.to_owned(),
            size_bytes: FILE.1.len() as u64,
        };
        let upload = chat.create_upload(rpc::as_user(uploader, request)).await?;
        let upload = upload.into_inner();
        let url = upload.upload_url.strip_prefix("http://");
        let parts = url.and_then(|url| url.split_once('/'));
        let (address, path) = parts.context("the store needs TLS")?;
        http_put(address, &format!("/{path}"), FILE, CALL_LIMIT).await?;
        let mut content = rpc::text("a file");
        content
            .attributes
            .insert("file".to_owned(), upload.url.clone());
        // All users may read posts, and so their files.
        let post = |user: &str| {
            let posts = format!("posts:{user}");
            rpc::as_user(user, rpc::send_request(&posts, "file", content.clone()))
        };
        let seq = chat.send_message(post(uploader)).await?.get_ref().seq;
        let forward = post(&format!("{uploader}-forwarder"));
        chat.send_message(forward).await?;
        self.files.push(upload.url);
        let request = v1::DeleteMessageRequest {
            conversation_id: format!("posts:{uploader}"),
            seq,
        };
        chat.delete_message(rpc::as_user(uploader, request)).await?;
        Ok(())
    }

    /// Describes an acknowledged write of this kind that the cluster does not have.
    async fn find_lost(&self, kind: Kind, target: &Target) -> Result<Option<String>> {
        match kind {
            Kind::Report if !self.reported.is_empty() => {
                let request = v1::ListReportsRequest::default();
                let page = target.moderation().list_reports(request).await?;
                let page = page.into_inner();
                let is_listed = |user: &String| page.reports.iter().any(|one| one.user_id == *user);
                let lost = self.reported.iter().find(|user| !is_listed(user));
                let lost = lost.filter(|_| page.next_page_token.is_empty());
                Ok(lost.map(|user| format!("the queue lacks the report about {user}")))
            }
            Kind::File if !self.files.is_empty() => {
                let urls = self.files.clone();
                let request = rpc::as_user("file-reader", v1::GetMediaUrlsRequest { urls });
                let signed = target.chat().get_media_urls(request).await?.into_inner();
                let lost = signed.urls.iter().find(|url| url.contains("/missing/"));
                Ok(lost.map(|url| format!("a message uses a file that cannot be read: {url}")))
            }
            Kind::Filter if !self.filters.is_empty() => {
                let request = v1::GetFiltersRequest {};
                let stored = target.moderation().get_filters(request).await?.into_inner();
                let lost = self
                    .filters
                    .iter()
                    .find(|one| !stored.filters.contains(one));
                Ok(lost.map(|filter| format!("{filter:?} is lost")))
            }
            Kind::Post if !self.authors.is_empty() => {
                let request = rpc::as_user(&self.follower(), v1::ListFeedRequest::default());
                let page = target.chat().list_feed(request).await?.into_inner();
                let is_shown =
                    |user: &String| page.messages.iter().any(|one| one.sender_id == *user);
                let lost = self.authors.iter().find(|author| !is_shown(author));
                let lost = lost.filter(|_| page.next_page_token.is_empty());
                Ok(lost.map(|author| format!("the feed lacks the post of {author}")))
            }
            Kind::Comment => self.find_lost_comment(target).await,
            _ => Ok(None),
        }
    }
}
