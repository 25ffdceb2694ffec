//! The users and conversations of `carillon dev --demo` and `kubectl carillon demo`. The picture in
//! the README shows them.
//!
//! Each step can be repeated, so a second run completes an interrupted one. The last step sets a
//! marker in a profile, after which runs change nothing.

use std::time::Duration;

use anyhow::Context as _;
use carillon_client::{
    Api, ClientError, ConversationId, attaching, mentioning, proto as v1, reply, text,
};
use futures_util::TryStreamExt as _;

use crate::output::Paint;

/// The id and the name of each user.
pub const USERS: [(&str, &str); 4] = [
    ("alice", "Alice"),
    ("bob", "Bob"),
    ("carol", "Carol Diaz"),
    ("dave", "Dave Kim"),
];
/// The group that Alice and Bob see first.
pub const GROUP: &str = "weekend-trip";
/// The picture that Carol sends, of 640 × 300 pixels.
pub const PICTURE: &[u8] = include_bytes!("ridge.png");
pub const PICTURE_NAME: &str = "ridge.png";
pub const PICTURE_TYPE: &str = "image/png";

/// The attribute of Dave's profile that marks the demo as complete. A later run then changes nothing,
/// so it cannot undo what users have changed.
const COMPLETE: &str = "demo-complete";
/// Maximum time to wait until a message is in a user's inbox, the list of their news.
const DELIVERY_LIMIT: Duration = Duration::from_secs(10);

/// Creates the demo's data once; after an interruption it adds the rest. `api_of` returns the
/// client of a user. Without `picture_url` it uploads [`PICTURE`], which needs a media store.
pub async fn create(
    api_of: impl Fn(&str) -> anyhow::Result<Api>,
    picture_url: Option<String>,
) -> anyhow::Result<()> {
    let [alice, bob, carol, dave] = USERS.map(|(id, _)| api_of(id));
    let created = create_once(&[alice?, bob?, carol?, dave?], picture_url).await;
    created.context("cannot create the demo's conversations")
}

/// Returns the lines with the addresses of Alice and Bob, for a web chat at `origin`.
pub fn addresses(origin: &str) -> String {
    let url = |user: &str| Paint::for_stdout().bold(&format!("{origin}/?as={user}"));
    format!(
        "\nChat in your browser:  {}\nIn a second window:    {}\n",
        url("alice"),
        url("bob")
    )
}

async fn create_once(users: &[Api; 4], picture_url: Option<String>) -> Result<(), ClientError> {
    let [alice, bob, carol, dave] = users;
    let is_complete = |profile: &v1::Profile| profile.attributes.contains_key(COMPLETE);
    if dave.get_profiles(&["dave"]).await?.iter().any(is_complete) {
        return Ok(());
    }
    for (user, (_, name)) in users.iter().zip(USERS) {
        let update = v1::ProfileUpdate {
            name: Some(name.to_owned()),
            ..Default::default()
        };
        user.call(v1::UpdateProfileRequest {
            update: Some(update),
        })
        .await?;
    }
    // Fixed message ids make a second attempt store nothing twice.
    let mut count = 0;
    let mut say = async |sender: &Api, conversation: &ConversationId, content| {
        count += 1;
        let sent = sender.send_with_id(conversation.clone(), format!("demo-{count}"), content);
        sent.await.map(|sent| sent.seq)
    };
    let with = |other| ConversationId::direct("alice", other);

    let thanks = say(dave, &with("dave"), text("Thanks, that fixed it!")).await?;
    say(alice, &with("carol"), text("See you at ten")).await?;
    let release = group(bob, "release-team", "Release team", &["alice", "carol"]).await?;
    join(&[alice, carol], &release).await?;
    say(bob, &release, text("The build is green")).await?;
    let review = mentioning(text("@Alice, can you review?"), &["alice"]);
    say(carol, &release, review).await?;
    say(bob, &with("bob"), text("Do you have a minute?")).await?;

    let trip = group(alice, GROUP, "Weekend trip", &["bob", "carol", "dave"]).await?;
    join(&[bob, carol, dave], &trip).await?;
    say(alice, &trip, text("Where shall we go on Saturday?")).await?;
    let caption = text("How about the ridge at sunrise?");
    let picture = picture(carol, picture_url).await?;
    let ridge = say(carol, &trip, attaching(caption, picture, "")).await?;
    for (user, reaction) in [(alice, "😍"), (bob, "😍"), (dave, "👍")] {
        user.add_reaction(GROUP, ridge, reaction).await?;
    }
    let offer = say(bob, &trip, text("I'm in. I can drive four people.")).await?;
    let seats = ConversationId::thread(GROUP, offer);
    match say(carol, &seats, text("Is there room for my tripod?")).await {
        // An upgraded cluster has no threads until its upgrade is finalized.
        Err(error) if error.reason() == Some("UPGRADE_NOT_FINALIZED") => {}
        asked => {
            asked?;
            let answer = say(bob, &seats, text("Sure, the boot is empty.")).await?;
            for user in [bob, carol] {
                mark_read(user, &seats, answer).await?;
            }
        }
    }
    let coffee = reply(text("Perfect, I'll bring coffee ☕"), offer);
    let last = say(alice, &trip, coffee).await?;
    mark_read(alice, &with("dave"), thanks).await?;
    for user in users {
        mark_read(user, &trip, last).await?;
    }

    let update = v1::ProfileUpdate {
        attributes: [(COMPLETE.to_owned(), "true".to_owned())].into(),
        ..Default::default()
    };
    let request = v1::UpdateProfileRequest {
        update: Some(update),
    };
    dave.call(request).await.map(drop)
}

/// Marks a conversation as read. It waits for the delivery first, because until then the user's list may
/// not have the conversation.
async fn mark_read(user: &Api, conversation: &ConversationId, seq: u64) -> Result<(), ClientError> {
    let is_awaited = |message: v1::Message| {
        message.conversation_id == conversation.as_str() && message.seq >= seq
    };
    let inbox = user.follow(0);
    let delivery = inbox.try_any(|entry| std::future::ready(entry.message.is_some_and(is_awaited)));
    // A timeout is no error: the entry of an interrupted run may have expired from the inbox.
    if let Ok(delivered) = tokio::time::timeout(DELIVERY_LIMIT, delivery).await {
        delivered?;
    }
    user.mark_read(conversation.clone(), seq).await.map(drop)
}

/// Creates a group, unless an earlier run has done so.
async fn group(
    owner: &Api,
    id: &str,
    name: &str,
    members: &[&str],
) -> Result<ConversationId, ClientError> {
    match owner.create_group(Some(id.into()), name, members).await {
        Ok(_) | Err(ClientError::ConversationExists(_)) => Ok(id.into()),
        Err(error) => Err(error),
    }
}

/// Accepts the invitations that strangers get outside development mode. Members stay as they are.
async fn join(users: &[&Api], group: &ConversationId) -> Result<(), ClientError> {
    for user in users {
        let request = v1::JoinConversationRequest {
            conversation_id: group.as_str().to_owned(),
            ..Default::default()
        };
        user.call(request).await?;
    }
    Ok(())
}

async fn picture(sender: &Api, url: Option<String>) -> Result<v1::attachment::Kind, ClientError> {
    let size_bytes = PICTURE.len() as u64;
    let media = match url {
        Some(url) => v1::Media {
            url,
            name: PICTURE_NAME.to_owned(),
            mime_type: PICTURE_TYPE.to_owned(),
            size_bytes,
            ..Default::default()
        },
        None => {
            let upload = sender.upload(PICTURE_NAME, PICTURE_TYPE, size_bytes, PICTURE);
            upload.await?
        }
    };
    Ok(v1::attachment::Kind::Image(Box::new(v1::Image {
        media: Some(media),
        width: 640,
        height: 300,
        preview_url: String::new(),
    })))
}
