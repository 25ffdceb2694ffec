//! Stores the files that a message names, and the avatars of users and groups, before the message
//! or profile is accepted.
//!
//! Only messages that may name uploads are decoded; this check costs almost nothing.
//!
//! An upload is temporary until something uses it. Storing it has two steps: `refer` records its
//! *holder*, the conversation or user that uses it, and `retain` keeps its object in the bucket.
//! Without a configured store, addresses are ordinary text and nothing happens here.
//!
//! A *checked content* is the protobuf encoding of a message's content, after [`content`] has
//! validated it.

use std::collections::BTreeMap;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::MEDIA_MAX;
use carillon_core::UserId;
use carillon_core::files::{
    CONTENT_FILES_MAX, FileName, Holder, MediaId, NamedFile, may_name_files, named_files,
};
use carillon_core::groups::settings::AvatarUrl;
use carillon_media::{Media, ReferencedFile, saved_name};
use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use prost::Message as _;
use tokio::time::Instant;

use crate::intake::file_access::Uploaders;
use crate::intake::{Actor, Intake, content};

const _: () = assert!(
    MEDIA_MAX <= CONTENT_FILES_MAX,
    "a message must hold all its files"
);

/// Whether a content may still change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The review webhook may reject or replace the names of its files, so they are not stored.
    BeforeReview,
    /// It has passed all other steps.
    Final,
}

/// Parses the addresses of files in a request.
pub(crate) fn parse_urls(urls: &[String]) -> Result<Vec<MediaId>, Failure> {
    Failure::check_list("urls", urls.len(), "media_max", MEDIA_MAX)?;
    let parse = |url: &String| {
        MediaId::parse(url).ok_or_else(|| {
            let message = format!("{url:?} is not a media url; use one that CreateUpload returned");
            Failure::new(Reason::InvalidId, message).with("field", "media url")
        })
    };
    urls.iter().map(parse).collect()
}

/// The files that a content names, unless they are too many.
fn limited_files(encoded: &[u8]) -> Result<BTreeMap<MediaId, NamedFile>, Failure> {
    let named = named_files(encoded);
    if named.len() > MEDIA_MAX {
        let (max, actual) = (MEDIA_MAX as u64, named.len() as u64);
        return Err(Failure::argument_limit("media_max", max, actual));
    }
    Ok(named)
}

/// Replaces the marks of text direction in the names of a checked content's files, wherever they are
/// stored. With such a mark, `fdp.exe` shows as `exe.pdf`.
pub(super) fn clean_names(encoded: &mut Bytes) {
    // The UTF-8 of each mark begins with one of these.
    let is_mark = |pair: &[u8]| matches!(pair, [0xe2, 0x80 | 0x81] | [0xd8, 0x9c]);
    if content::is_plain(encoded) || !encoded.windows(2).any(is_mark) {
        return;
    }
    let mut content = content::unless_plain(encoded);
    if rename_files(&mut content, &|media| Some(saved_name(&media.name))) {
        *encoded = content.encode_to_vec().into();
    }
}

/// Gives each file of a content, and of the messages that it forwards, the name under which it is saved.
/// Returns whether that has changed one. A file without a name on either side misleads no user.
fn rename_files(
    content: &mut v1::Content,
    saved_as: &dyn Fn(&v1::Media) -> Option<String>,
) -> bool {
    let mut has_changed = false;
    for attachment in &mut content.attachments {
        let media = match &mut attachment.kind {
            Some(Kind::Image(image)) => image.media.as_mut(),
            Some(Kind::File(file)) => file.media.as_mut(),
            Some(Kind::Audio(audio)) => audio.media.as_mut(),
            Some(Kind::Video(video)) => video.media.as_mut(),
            Some(Kind::Link(link)) => link.image.as_mut().and_then(|image| image.media.as_mut()),
            Some(Kind::Forwarded(forwarded)) => {
                for inner in forwarded
                    .messages
                    .iter_mut()
                    .filter_map(|one| one.content.as_mut())
                {
                    has_changed |= rename_files(inner, saved_as);
                }
                None
            }
            _ => None,
        };
        if let Some(media) = media
            && let Some(name) = saved_as(media)
            && !name.is_empty()
            && !media.name.is_empty()
            && media.name != name
        {
            media.name = name;
            has_changed = true;
        }
    }
    has_changed
}

impl Intake {
    /// The store of uploaded files.
    pub(crate) fn media(&self) -> Result<&Media, Failure> {
        self.media.as_deref().ok_or_else(|| {
            let message = "uploads are not configured: set the section [media] on the nodes";
            Failure::new(Reason::MediaNotConfigured, message)
        })
    }

    /// Whether a checked content may name uploads that must be stored.
    pub(super) fn names_media(&self, encoded: &[u8]) -> bool {
        // Nearly all messages contain only a text.
        self.media.is_some() && !content::is_plain(encoded) && may_name_files(encoded)
    }

    /// Checks that the sender may attach the files that a checked content names.
    pub(super) async fn check_media(
        &self,
        actor: Actor<'_>,
        is_import: bool,
        encoded: &[u8],
    ) -> Result<(), Failure> {
        if !self.names_media(encoded) {
            return Ok(());
        }
        let files = Vec::from_iter(limited_files(encoded)?.into_keys());

        // An import may attach what any user of its API key has uploaded; a send only its sender's
        // uploads, or files that the sender can see.
        let uploaders = if is_import {
            Uploaders::OfKey
        } else {
            Uploaders::User
        };
        self.file_access(actor, uploaders).check(&files).await
    }

    /// Adds the holder's references to the files that a checked content names, and stores them. It
    /// checks no access: [`Self::check_media`] does that for what a user has sent.
    ///
    /// `by` is the user who attaches the files. Only its uploader may revive a file whose
    /// references have all ended.
    ///
    /// A file keeps the name of its first use, under which it is saved. So a final content gets that
    /// name, too: otherwise `invoice.exe` could show as `invoice.pdf`.
    pub(super) async fn store_media(
        &self,
        (holder, by): (&Holder, &UserId),
        encoded: &mut Bytes,
        stage: Stage,
    ) -> Result<(), Failure> {
        let Some(media) = self.media.as_ref().filter(|_| self.names_media(encoded)) else {
            return Ok(());
        };
        let (mut names, mut sizes) = (Vec::new(), Vec::new());
        for (id, file) in limited_files(encoded)? {
            let size_bytes = file.size_bytes;
            sizes.push(ReferencedFile { id, size_bytes });
            names.push(match stage {
                Stage::BeforeReview => (id, FileName::default()),
                Stage::Final => (id, file.name),
            });
        }
        // The reference comes first. A file is deleted when its references end, so one that was
        // kept without a reference would stay.
        self.files.refer(holder, by, names).await?;
        let files = Vec::from_iter(sizes.iter().map(|file| file.id));
        media.retain(sizes).await?;
        if stage == Stage::BeforeReview {
            return Ok(());
        }

        let deadline = Instant::now() + self.admission.limits.op_timeout;
        let records = self.files.records(&files, deadline).await?;
        let names = files
            .into_iter()
            .zip(records)
            .filter_map(|(id, record)| Some((id, saved_name(record?.readable()?.name.as_str()))));
        let names = BTreeMap::from_iter(names);
        let saved_as = |media: &v1::Media| names.get(&MediaId::parse(&media.url)?).cloned();
        let mut content = content::unless_plain(encoded);
        if rename_files(&mut content, &saved_as) {
            *encoded = content.encode_to_vec().into();
            content::check(encoded)?;
        }
        Ok(())
    }

    /// Checks and stores the new avatar of a user or a group, if it is an upload.
    pub(crate) async fn store_picture(
        &self,
        holder: Holder,
        actor: Actor<'_>,
        uploaders: Uploaders,
        url: Option<&AvatarUrl>,
    ) -> Result<(), Failure> {
        let id = url.and_then(|url| MediaId::parse(url.as_str()));
        if let (Some(media), Some(id)) = (&self.media, id) {
            self.file_access(actor, uploaders).check(&[id]).await?;

            // An avatar states no name and no size. The size 0 skips the comparison with the
            // upload.
            let (names, size_bytes) = (vec![(id, FileName::default())], 0);
            self.files.refer(&holder, actor.user, names).await?;
            let sizes = vec![ReferencedFile { id, size_bytes }];
            media.retain(sizes).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "media:000102030405060708090a0b0c0d0e0f";

    /// The address, the name and the size of each file.
    fn found(content: &v1::Content) -> Vec<String> {
        let named = named_files(&content.encode_to_vec()).into_iter();
        named
            .map(|(id, file)| format!("{id} {} {}", file.name.as_str(), file.size_bytes))
            .collect()
    }

    fn with(kind: Kind) -> v1::Content {
        let attachment = v1::Attachment {
            kind: Some(kind),
            ..Default::default()
        };
        v1::Content {
            attachments: vec![attachment],
            ..Default::default()
        }
    }

    /// The core has its own description of these messages.
    #[test]
    fn core_finds_files_in_all_parts_of_the_contract() {
        let media = || {
            Some(v1::Media {
                url: URL.to_owned(),
                name: "a.png".to_owned(),
                size_bytes: 7,
                ..Default::default()
            })
        };
        let image = v1::Image {
            media: media(),
            ..Default::default()
        };
        let file = with(Kind::File(Box::new(v1::File { media: media() })));
        let message = v1::ForwardedMessage {
            content: Some(file.clone()),
            ..Default::default()
        };
        let audio = v1::Audio {
            media: media(),
            ..Default::default()
        };
        let video = v1::Video {
            media: media(),
            ..Default::default()
        };
        let link = v1::LinkPreview {
            image: Some(image.clone()),
            ..Default::default()
        };
        let forwarded = v1::Forwarded {
            title: String::new(),
            messages: vec![message],
        };
        for mut content in [
            file,
            with(Kind::Image(Box::new(image))),
            with(Kind::Audio(Box::new(audio))),
            with(Kind::Video(Box::new(video))),
            with(Kind::Link(Box::new(link))),
            with(Kind::Forwarded(forwarded)),
        ] {
            assert_eq!(found(&content), [format!("{URL} a.png 7")], "{content:?}");
            assert!(rename_files(&mut content, &|_| Some(
                "b\u{202e}fdp.exe".to_owned()
            )));
            let mut encoded = Bytes::from(content.encode_to_vec());
            clean_names(&mut encoded);
            let content = content::unless_plain(&encoded);
            assert_eq!(
                found(&content),
                [format!("{URL} b_fdp.exe 7")],
                "{content:?}"
            );
        }
        let mut secret = with(Kind::Encrypted(v1::Encrypted::default()));
        secret.attributes.insert("file".to_owned(), URL.to_owned());
        let sticker = v1::Sticker {
            url: URL.to_owned(),
            ..Default::default()
        };
        let small = with(Kind::Image(Box::new(v1::Image {
            preview_url: URL.to_owned(),
            ..Default::default()
        })));
        for content in [secret, small, with(Kind::Sticker(sticker))] {
            assert_eq!(found(&content), [format!("{URL}  0")], "{content:?}");
        }
        let mention = v1::Content {
            text: URL.to_owned(),
            ..Default::default()
        };
        assert!(found(&mention).is_empty());
    }
}
