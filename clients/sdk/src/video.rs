//! Removes the metadata of MP4 and QuickTime videos, such as the place and the camera.
//!
//! The boxes of ISO/IEC 14496-12 with metadata become padding, because a file refers to its frames
//! by their offsets. The rotation is no metadata, and stays.
//!
//! The SDK calls this on its own copy of a video, before the upload. A file is a sequence of boxes.
//! Each has 4 bytes of size, 4 bytes of type, and a body, which may have further boxes. Metadata is
//! at the top level, in the movie (`moov`), and in its tracks (`trak`). A `free` box is padding.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;

/// The types of the first box of a video.
/// MP4 begins with `ftyp`, but QuickTime files may lack it.
const FIRST_BOXES: [&[u8]; 6] = [b"ftyp", b"moov", b"mdat", b"wide", b"free", b"skip"];
/// The types of the boxes with user data, tags and XMP.
const METADATA_BOXES: [&[u8]; 3] = [b"udta", b"meta", b"uuid"];
/// The size of a box's header, without and with a size of 64 bits. A shorter box has no metadata.
const HEADER_BYTES: u64 = 8;
const LONG_HEADER_BYTES: u64 = 16;

/// Overwrites the metadata in a file of this size. Other formats stay unchanged.
pub(crate) fn erase_metadata(file: &mut (impl Read + Write + Seek), size: u64) -> io::Result<()> {
    if size >= LONG_HEADER_BYTES && FIRST_BOXES.contains(&&header_at(file, 0)?[4..8]) {
        erase_boxes(file, 0..size, &[b"moov", b"trak"])?;
    }
    Ok(())
}

fn header_at(file: &mut (impl Read + Seek), at: u64) -> io::Result<[u8; 16]> {
    let mut header = [0; 16];
    file.seek(SeekFrom::Start(at))?;
    file.read_exact(&mut header).map(|()| header)
}

/// Erases the metadata among the boxes in `range`, and in those along the path `containers`.
fn erase_boxes(
    file: &mut (impl Read + Write + Seek),
    range: Range<u64>,
    containers: &[&[u8]],
) -> io::Result<()> {
    let number = |bytes: &[u8]| {
        bytes
            .iter()
            .fold(0, |all, byte| (all << 8) | u64::from(*byte))
    };
    let mut at = range.start;

    // `header_at` always reads 16 bytes. Each size is cut to the rest, so `at` never passes the
    // end.
    while range.end - at >= LONG_HEADER_BYTES {
        let (header, rest) = (header_at(file, at)?, range.end - at);

        // The size 0 means the rest of the range, and 1 that a size of 64 bits follows the type.
        let (header_bytes, size) = match number(&header[..4]) {
            0 => (HEADER_BYTES, rest),
            1 => (LONG_HEADER_BYTES, number(&header[8..]).min(rest)),
            size => (HEADER_BYTES, size.min(rest)),
        };
        // The file is damaged, and the next box cannot be found. The rest of the range stays
        // unchanged.
        if size < header_bytes {
            break;
        }

        let (kind, body) = (&header[4..8], at + header_bytes..at + size);
        if containers.first() == Some(&kind) {
            erase_boxes(file, body, &containers[1..])?;
        } else if METADATA_BOXES.contains(&kind) {
            file.seek(SeekFrom::Start(at + 4))?;
            file.write_all(b"free")?;
            file.seek(SeekFrom::Start(body.start))?;
            io::copy(&mut io::repeat(0).take(body.end - body.start), file)?;
        }
        at += size;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIDEO: &[u8] = include_bytes!("../../web-chat/tests/located.mp4");

    fn erased(bytes: &[u8]) -> Vec<u8> {
        let mut file = io::Cursor::new(bytes.to_vec());
        erase_metadata(&mut file, bytes.len() as u64).expect("no error");
        file.into_inner()
    }

    fn position(bytes: &[u8], kind: &[u8]) -> Option<usize> {
        bytes.windows(kind.len()).position(|part| part == kind)
    }

    #[test]
    fn video_loses_its_place_and_keeps_its_frames_and_tracks() {
        let (after, start) = (erased(VIDEO), position(VIDEO, b"udta").expect("metadata"));
        assert!(position(VIDEO, b"loci").is_some() && position(&after, b"loci").is_none());
        assert_eq!(
            (after.len(), &after[..start]),
            (VIDEO.len(), &VIDEO[..start])
        );
    }

    #[test]
    fn truncated_video_keeps_its_size() {
        for end in 0..VIDEO.len() {
            assert_eq!(erased(&VIDEO[..end]).len(), end);
        }
    }
}
