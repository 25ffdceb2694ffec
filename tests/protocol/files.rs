//! Who may download a file, or attach it. `visibility.rs` has the files of messages.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, BackendClient, Client, Credentials};
use carillon_proto::json::from_value;
use carillon_proto::v1::{self, ConversationKind};
use carillon_tests::{eventually, rpc};
use futures_util::future::try_join_all;
use serde_json::json;
use tonic::Code;

use crate::feeds::join_rule;
use crate::fixtures::Cast;

/// The number of holders that a node asks first.
const FIRST_HOLDERS: usize = 16;
/// Time limit until a scheduled message has failed.
const TIMER_LIMIT: Duration = Duration::from_secs(30);

fn with_file(text: &str, url: &str) -> v1::Content {
    let mut content = rpc::text(text);
    content.attributes.insert("file".to_owned(), url.to_owned());
    content
}

fn api(cast: &Cast, user: &str) -> Result<Api> {
    Ok(Client::builder(cast.cluster.client_addresses())
        .user(user)
        .api()?)
}

impl Cast {
    /// Uploads a file, and returns its address.
    pub async fn upload(&self, user: &str) -> Result<String> {
        let api = api(self, user)?;
        Ok(api.upload("a.png", "image/png", 3, &b"abc"[..]).await?.url)
    }

    /// Sends a text with a file, and returns its seq.
    pub async fn send_file(&self, user: &str, to: &str, text: &str, url: &str) -> Result<u64> {
        let request = rpc::as_user(user, rpc::send_request(to, text, with_file(text, url)));
        Ok(self.chat(1)?.send_message(request).await?.into_inner().seq)
    }

    /// Whether a user can download a file.
    pub async fn downloads(&self, user: &str, url: &str) -> Result<bool> {
        let Err(error) = api(self, user)?.download(url).await else {
            return Ok(true);
        };
        ensure!(
            format!("{error:?}").contains("MEDIA_NOT_FOUND"),
            "{error:?}"
        );
        Ok(false)
    }
}

#[tokio::test]
async fn address_alone_attaches_no_file() -> Result<()> {
    let cast = Cast::new().await?;
    let ((ann, _, direct), eve) = (cast.pair(), cast.id("eve"));
    let (sent, unsent) = (cast.upload(&ann).await?, cast.upload(&ann).await?);
    cast.send_file(&ann, &direct, "look", &sent).await?;
    let own = cast.group("own", &eve, &[]).await?;
    let said = cast.say(&eve, &own, "first", "hello").await?;
    let later_ms = std::time::UNIX_EPOCH.elapsed()?.as_secs() * 1_000 + 3_600_000;
    let mut chat = cast.chat(2)?;
    macro_rules! denied {
        ($method:ident, $request:tt) => {
            let answer = chat.$method(rpc::as_user(&eve, from_value(json!($request))?));
            rpc::assert_rejected(answer.await, Code::FailedPrecondition, "MEDIA_NOT_FOUND");
        };
    }
    for url in [sent, unsent, format!("media:{:032x}", 1)] {
        let content = json!({"text": "mine", "attributes": {"file": url}});
        let update = json!({"avatar_url": url});
        denied!(send_message, {"conversation_id": own, "client_message_id": "m", "content": content});
        denied!(edit_message, {"conversation_id": own, "seq": said.seq, "content": content});
        denied!(schedule_message, {"conversation_id": own, "client_message_id": "s", "content": content, "send_at_ms": later_ms});
        denied!(update_profile, {"update": update});
        denied!(update_conversation, {"conversation_id": own, "update": update});
        denied!(create_conversation, {"request_id": "r", "name": "New", "update": update});
        assert!(!cast.downloads(&eve, &url).await?);
    }
    Ok(())
}

#[tokio::test]
async fn removed_member_keeps_only_forwarded_files() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob] = ["ann", "bob"].map(|name| cast.id(name));
    let group = cast.group("team", &ann, &[&bob]).await?;
    let (kept, lost) = (cast.upload(&ann).await?, cast.upload(&ann).await?);
    cast.send_file(&ann, &group, "kept", &kept).await?;
    cast.send_file(&ann, &group, "lost", &lost).await?;
    cast.send_file(&bob, &rpc::direct_id(&bob, &bob), "kept", &kept)
        .await?;
    assert!(cast.downloads(&bob, &lost).await?);
    cast.remove(&ann, &group, &bob).await?;
    assert!(cast.downloads(&bob, &kept).await?);
    assert!(!cast.downloads(&bob, &lost).await?);
    Ok(())
}

#[tokio::test]
async fn avatar_is_read_by_those_who_see_its_owner() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| cast.id(name));
    let group = cast.group("team", &ann, &[&bob]).await?;
    let logo = cast.upload(&ann).await?;
    cast.update(&ann, &group, from_value(json!({"avatar_url": logo}))?)
        .await?;
    assert!(cast.downloads(&bob, &logo).await?);
    cast.remove(&bob, &group, &bob).await?;
    assert!(!cast.downloads(&bob, &logo).await?);
    // A user who has left is only invited.
    cast.add(&ann, &group, &bob).await?;
    assert!(cast.downloads(&bob, &logo).await?);
    assert!(!cast.downloads(&eve, &logo).await?);
    cast.update(&ann, &group, join_rule(v1::JoinRule::Public))
        .await?;
    assert!(cast.downloads(&eve, &logo).await?);

    // The backend may give a user the upload of another one.
    let face = cast.upload(&ann).await?;
    let backend = BackendClient::new(&[cast.address(1).to_owned()], Credentials::default())?;
    let user = from_value(json!({"user_id": bob, "update": {"avatar_url": face}}))?;
    backend.update_users(vec![user]).await?;
    assert!(cast.downloads(&eve, &face).await?);
    Ok(())
}

#[tokio::test]
async fn file_with_many_holders_has_the_same_readers() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| cast.id(name));
    let url = cast.upload(&ann).await?;
    // These holders sort before the others.
    let send = async |number: usize| {
        let group = cast.group(&format!("a{number}"), &ann, &[]).await?;
        cast.send_file(&ann, &group, "look", &url).await
    };
    send(0).await?;
    try_join_all((1..FIRST_HOLDERS).map(send)).await?;
    let group = cast.group("team", &ann, &[&bob]).await?;
    cast.send_file(&ann, &group, "look", &url).await?;
    assert!(cast.downloads(&bob, &url).await?);
    assert!(!cast.downloads(&eve, &url).await?);
    let room = cast.create("room", &ann, ConversationKind::Room).await?;
    cast.send_file(&ann, &room.conversation_id, "look", &url)
        .await?;
    assert!(cast.downloads(&eve, &url).await?);
    Ok(())
}

#[tokio::test]
async fn failed_scheduled_forward_gives_no_access() -> Result<()> {
    let cast = Cast::new().await?;
    let [ann, eve] = ["ann", "eve"].map(|name| cast.id(name));
    let group = cast.group("team", &ann, &[&eve]).await?;
    let url = cast.upload(&ann).await?;
    cast.send_file(&ann, &group, "look", &url).await?;
    let forward = v1::ScheduleMessageRequest {
        conversation_id: cast.id("missing"),
        client_message_id: "later".to_owned(),
        content: Some(with_file("mine", &url)),
        ..Default::default()
    };
    api(&cast, &eve)?.call(forward).await?;
    cast.remove(&ann, &group, &eve).await?;
    eventually(TIMER_LIMIT, async || {
        ensure!(!cast.downloads(&eve, &url).await?, "Eve has the file");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn file_shows_the_name_under_which_it_is_saved() -> Result<()> {
    let cast = Cast::new().await?;
    let (eve, vic, direct) = cast.pair();
    let url = cast.upload(&eve).await?;
    let named = |name: &str| {
        from_value(json!({"attachments": [{"file": {"media": {"url": url, "name": name}}}]}))
    };
    let notes = rpc::direct_id(&eve, &eve);
    cast.post(&eve, &notes, "m", named("invoice.exe")?).await?;
    let seq = cast.post(&eve, &direct, "m", named("invoice.pdf")?).await?;
    let shown = cast.message(&vic, &direct, seq).await?;
    assert_eq!(shown.content(), Some(&named("invoice.exe")?));

    let urls = vec![url.clone()];
    let signed = api(&cast, &vic)?
        .call(v1::GetMediaUrlsRequest { urls })
        .await?;
    let browser = reqwest::Client::builder().no_proxy().build()?;
    let file = browser.get(&signed.urls[0]).send().await?;
    let saved_as = file.headers().get("content-disposition");
    let saved_as = saved_as.context("the file has no name")?.to_str()?;
    assert!(saved_as.contains("invoice.exe"), "{saved_as}");
    Ok(())
}
