//! `carillon media get`, and the upload for `carillon send --file`.
//!
//! An uploaded file has an address of the form `media:…`, which messages carry. Files are streamed
//! in both directions, so their size does not affect the memory.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use carillon_client::proto as v1;
use carillon_client::proto::attachment::Kind;
use carillon_client::{Api, ClientError};
use clap::{Args, Subcommand};
use futures_util::{Stream, StreamExt};
use serde_json::json;
use tokio::fs::File;

use crate::arguments::{Actor, Cluster, Output};
use crate::commands::api;
use crate::output;

/// MIME types by file extension. The nodes may accept only some of them.
const MIME_TYPES: [(&str, &str); 18] = [
    ("gif", "image/gif"),
    ("heic", "image/heic"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("png", "image/png"),
    ("webp", "image/webp"),
    ("m4a", "audio/mp4"),
    ("mp3", "audio/mpeg"),
    ("ogg", "audio/ogg"),
    ("opus", "audio/ogg"),
    ("wav", "audio/wav"),
    ("mov", "video/quicktime"),
    ("mp4", "video/mp4"),
    ("webm", "video/webm"),
    ("json", "application/json"),
    ("pdf", "application/pdf"),
    ("txt", "text/plain"),
    ("zip", "application/zip"),
];
/// MIME type of all other files.
pub const ANY_BYTES: &str = "application/octet-stream";

#[derive(Debug, Subcommand)]
pub enum MediaCommand {
    /// Download a file
    Get(GetArguments),
}

#[derive(Debug, Args)]
pub struct GetArguments {
    #[command(flatten)]
    actor: Actor,
    /// URL of the file in the message, media:…
    url: String,
    /// Output file (default: standard output)
    #[arg(long, value_name = "PATH")]
    save: Option<PathBuf>,
}

pub async fn run(command: MediaCommand, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let MediaCommand::Get(GetArguments { actor, url, save }) = command;
    let api = api(cluster, &actor.user)?;
    let file = api.download(&url).await;
    let file = file.with_context(|| format!("cannot read {url}"))?;
    // Stdout gets only the bytes of the file, without a report.
    let Some(path) = save else {
        write(file, std::io::stdout()).await?;
        return Ok(());
    };
    let doing = || format!("cannot write {url} to {}", path.display());
    let target = std::fs::File::create(&path).with_context(doing)?;
    let size_bytes = write(file, target).await.with_context(doing)?;
    let text = format!("saved {size_bytes} bytes to {}", path.display());
    let value = json!({ "path": path, "size_bytes": size_bytes });
    output::result(output, &text, &value)
}

async fn write(
    mut file: impl Stream<Item = Result<impl AsRef<[u8]>, ClientError>> + Unpin,
    mut target: impl Write,
) -> anyhow::Result<u64> {
    let mut size_bytes = 0;
    while let Some(piece) = file.next().await {
        let piece = piece?;
        target.write_all(piece.as_ref())?;
        size_bytes += piece.as_ref().len() as u64;
    }
    target.flush()?;
    Ok(size_bytes)
}

/// Uploads a file, and returns an attachment with it. The file is not decoded, so the attachment
/// has no dimensions and no duration.
/// The cluster deletes the file unless a message refers to it within a day.
pub async fn attachment(api: &Api, path: &Path) -> anyhow::Result<v1::Attachment> {
    let doing = || format!("cannot upload {}", path.display());
    let file = File::open(path).await.with_context(doing)?;
    let size_bytes = file.metadata().await.with_context(doing)?.len();
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mime_type = mime_type(path);
    let media = api.upload(&name, mime_type, size_bytes, file);
    let media = Some(media.await.with_context(doing)?);
    let kind = match mime_type.split('/').next() {
        Some("image") => Kind::Image(Box::new(v1::Image {
            media,
            ..Default::default()
        })),
        Some("video") => Kind::Video(Box::new(v1::Video {
            media,
            ..Default::default()
        })),
        Some("audio") => Kind::Audio(Box::new(v1::Audio {
            media,
            duration_ms: 0,
        })),
        _ => Kind::File(Box::new(v1::File { media })),
    };
    Ok(v1::Attachment {
        fallback: String::new(),
        kind: Some(kind),
    })
}

/// Returns the MIME type that the extension of a file suggests.
pub fn mime_type(path: &Path) -> &'static str {
    let end = path.extension().unwrap_or_default();
    let known = MIME_TYPES
        .into_iter()
        .find(|(known, _)| end.eq_ignore_ascii_case(known));
    known.map_or(ANY_BYTES, |(_, mime_type)| mime_type)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mime_type_follows_the_file_extension() {
        for (name, expected) in [
            ("a/Dog.JPG", "image/jpeg"),
            ("notes", ANY_BYTES),
            ("notes.tar.gz", ANY_BYTES),
        ] {
            assert_eq!(mime_type(Path::new(name)), expected, "{name}");
        }
    }
}
