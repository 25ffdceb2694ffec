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

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::MEDIA_MAX;
use carillon_core::UserId;
use carillon_core::files::{
    CONTENT_FILES_MAX, FileName, Holder, MediaId, NamedFile, may_name_files, named_files,
};
use carillon_core::groups::settings::AvatarUrl;
use carillon_media::{Media, ReferencedFile};

use crate::intake::file_access::Uploaders;
use crate::intake::{Actor, Intake, content};

const _: () = assert!(
    MEDIA_MAX <= CONTENT_FILES_MAX,
    "a message must hold all its files"
);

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
    pub(super) async fn store_media(
        &self,
        holder: &Holder,
        by: &UserId,
        encoded: &[u8],
    ) -> Result<(), Failure> {
        let Some(media) = self.media.as_ref().filter(|_| self.names_media(encoded)) else {
            return Ok(());
        };
        let (mut names, mut sizes) = (Vec::new(), Vec::new());
        for (id, file) in limited_files(encoded)? {
            let size_bytes = file.size_bytes;
            sizes.push(ReferencedFile { id, size_bytes });
            names.push((id, file.name));
        }
        // The reference comes first. A file is deleted when its references end, so one that was
        // kept without a reference would stay.
        self.files.refer(holder, by, names).await?;
        Ok(media.retain(sizes).await?)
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
    use carillon_proto::v1;
    use carillon_proto::v1::attachment::Kind;
    use prost::Message as _;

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
        for content in [
            file,
            with(Kind::Image(Box::new(image))),
            with(Kind::Audio(Box::new(audio))),
            with(Kind::Video(Box::new(video))),
            with(Kind::Link(Box::new(link))),
            with(Kind::Forwarded(forwarded)),
        ] {
            assert_eq!(found(&content), [format!("{URL} a.png 7")], "{content:?}");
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
