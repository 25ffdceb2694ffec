//! Removes the metadata of pictures, such as the place and the camera, without decoding them.
//!
//! Each format keeps only the parts that it needs to be shown, so unknown parts go, too.
//!
//! The SDK cleans each picture before it uploads it. A picture that it cannot clean is rejected, so
//! that no place leaks. Only the orientation is written back, because viewers need it to show the
//! picture upright.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use img_parts::jpeg::{Jpeg, JpegSegment, markers};
use img_parts::png::Png;
use img_parts::webp::WebP;
use img_parts::{Bytes, ImageEXIF};

use crate::error::{Error, Result};

/// A picture is cleaned in memory, so its size is limited.
const PICTURE_BYTES_MAX: u64 = 128 << 20;
const ORIENTATION_TAG: u16 = 0x112;
/// EXIF data whose only entry is the orientation, up to the low byte of its value.
/// It has a big-endian TIFF header, the count 1, and the entry: tag 0x112, type SHORT, one value.
const ORIENTATION_EXIF: &[u8] = b"MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0";
/// The names of the chunks that a picture keeps, four bytes each.
/// They have the pixels, the transparency, the colour space and the animation.
const PNG_CHUNKS: &[u8] = b"IHDRPLTEIDATIENDtRNSgAMAcHRMsRGBiCCPcICPsBITacTLfcTLfdAT";
const WEBP_CHUNKS: &[u8] = b"VP8 VP8LVP8XALPHANIMANMFICCP";

/// A picture whose only metadata is its orientation.
pub(crate) struct Picture {
    pub(crate) bytes: Bytes,
    /// From 1 (upright) to 8, as in EXIF.
    pub(crate) orientation: u8,
}

impl Picture {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(PICTURE_BYTES_MAX).read_to_end(&mut bytes));
        let size_bytes = read.map_err(|error| Error::file("read", path, error))? as u64;
        // A file that fills the limit may have been cut, so it is rejected.
        let picture = (size_bytes < PICTURE_BYTES_MAX).then(|| Self::clean(bytes.into()));
        picture.flatten().ok_or_else(|| {
            let message = format!(
                "cannot remove the metadata of {}: it is damaged, too large, or of another format; \
                 convert it to JPEG, PNG or WebP, or send it as a file",
                path.display()
            );
            Error::new(Error::UNSUPPORTED_PICTURE, message)
        })
    }

    /// Returns the width and the height as shown. 0 means unknown.
    pub(crate) fn size(&self) -> [u32; 2] {
        let size = imagesize::blob_size(&self.bytes);
        let mut size = size.map_or([0; 2], |size| [size.width, size.height]);

        // These orientations turn the picture by a quarter.
        if self.orientation > 4 {
            size.reverse();
        }
        size.map(|pixels| u32::try_from(pixels).unwrap_or(0))
    }

    /// Removes the metadata. Returns `None` for a damaged picture or an unknown format.
    pub(crate) fn clean(bytes: Bytes) -> Option<Self> {
        let is_among =
            |names: &[u8], name: [u8; 4]| names.windows(4).step_by(4).any(|kept| kept == name);
        let (orientation, bytes) = if let Ok(mut jpeg) = Jpeg::from_bytes(bytes.clone()) {
            let orientation = orientation_of(&jpeg);
            jpeg.segments_mut().retain(is_needed);
            jpeg.set_exif(exif_of(orientation));
            // 2 is the marker at the start of the file. A segment's length leaves out the
            // compressed pixels.
            let header_bytes = 2 + jpeg.segments().iter().map(JpegSegment::len).sum::<usize>();
            // Phones append a video or further pictures, with metadata of their own. So the result
            // ends at the first end marker after the headers.
            let bytes = jpeg.encoder().bytes();
            let end = (bytes.get(header_bytes..)?.windows(2))
                .position(|pair| pair == [0xff, markers::EOI])?;
            (orientation, bytes.slice(..header_bytes + end + 2))
        } else if let Ok(mut png) = Png::from_bytes(bytes.clone()) {
            let orientation = orientation_of(&png);
            (png.chunks_mut()).retain(|chunk| is_among(PNG_CHUNKS, chunk.kind()));
            png.set_exif(exif_of(orientation));
            (orientation, png.encoder().bytes())
        } else if let Ok(mut webp) = WebP::from_bytes(bytes.clone()) {
            let orientation = orientation_of(&webp);
            (webp.chunks_mut()).retain(|chunk| is_among(WEBP_CHUNKS, chunk.id()));
            webp.set_exif(exif_of(orientation));
            (orientation, webp.encoder().bytes())
        } else if bytes.starts_with(b"GIF8") || bytes.starts_with(b"BM") {
            // GIF and BMP have no EXIF data. They pass unchanged, so a GIF keeps its comments.
            (1, bytes)
        } else {
            return None;
        };
        Some(Self { bytes, orientation })
    }
}

/// Keeps all segments but comments and application data. Of those, three define the colours.
fn is_needed(segment: &JpegSegment) -> bool {
    match segment.marker() {
        markers::APP0..=markers::APP15 => ["JFIF\0", "ICC_PROFILE\0", "Adobe"]
            .iter()
            .any(|name| segment.contents().starts_with(name.as_bytes())),
        marker => marker != markers::COM,
    }
}

/// Returns the EXIF orientation. With damaged metadata a picture counts as upright, as in viewers.
fn orientation_of(picture: &impl ImageEXIF) -> u8 {
    let found = picture.exif().and_then(|exif| {
        let is_little = exif.starts_with(b"II");
        let word = |at: usize| {
            let pair: [u8; 2] = *exif.get(at..)?.first_chunk::<2>()?;
            Some(if is_little {
                u16::from_le_bytes(pair)
            } else {
                u16::from_be_bytes(pair)
            })
        };
        // The low half of the first directory's offset: EXIF data has at most 64 KiB.
        let start = usize::from(word(if is_little { 4 } else { 6 })?);
        // The directory has a count of 2 bytes, and entries of 12 bytes with their value at offset
        // 8.
        let mut entries = (0..usize::from(word(start)?)).map(|index| start + 2 + 12 * index);
        let entry = entries.find(|at| word(*at) == Some(ORIENTATION_TAG))?;
        u8::try_from(word(entry + 8)?).ok()
    });
    found.filter(|value| (1..=8).contains(value)).unwrap_or(1)
}

fn exif_of(orientation: u8) -> Option<Bytes> {
    // The low byte of the value, 2 bytes of padding, and 4 that say that no directory follows.
    let end = [orientation, 0, 0, 0, 0, 0, 0];
    (orientation > 1).then(|| Bytes::from([ORIENTATION_EXIF, &end[..]].concat()))
}

#[cfg(test)]
pub(crate) mod tests {
    use img_parts::png::PngChunk;

    use super::*;

    /// Little-endian EXIF data with the orientation 6.
    pub(crate) const EXIF: &[u8] =
        b"II\x2a\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0GPS";

    fn assert_clean(bytes: Bytes) -> Bytes {
        let picture = Picture::clean(bytes).expect("a picture");
        assert!(!picture.bytes.windows(3).any(|part| part == b"GPS"));
        let again = Picture::clean(picture.bytes.clone()).expect("a picture");
        assert_eq!((again.orientation, again.size()), (6, [2, 3]));
        picture.bytes
    }

    #[test]
    fn jpeg_keeps_only_its_pixels_and_orientation() {
        let frame = b"\xff\xc0\0\x0b\x08\0\x02\0\x03\x01\x01\x11\0\xff\xda\0\x02scan\xff\xd9";
        let parts: [&[u8]; 3] = [b"\xff\xd8\xff\xfe\0\x05GPS\xff\xed\0\x05GPS", frame, b"GPS"];
        let mut jpeg = Jpeg::from_bytes(parts.concat().into()).expect("a picture");
        jpeg.set_exif(Some(Bytes::from_static(EXIF)));
        assert!(assert_clean(jpeg.encoder().bytes()).ends_with(frame));
    }

    #[test]
    fn png_loses_its_texts_and_heic_is_rejected() {
        let mut png = Png::from_bytes(Bytes::from_static(b"\x89PNG\r\n\x1a\n")).expect("a picture");
        png.chunks_mut().extend([
            PngChunk::new(
                *b"IHDR",
                Bytes::from_static(b"\0\0\0\x03\0\0\0\x02\x08\x02\0\0\0"),
            ),
            PngChunk::new(*b"iTXt", Bytes::from_static(b"GPS")),
            PngChunk::new(*b"IEND", Bytes::new()),
        ]);
        png.set_exif(Some(Bytes::from_static(EXIF)));
        assert_clean(png.encoder().bytes());
        assert!(Picture::clean(Bytes::from_static(b"\0\0\0\x18ftypheic")).is_none());
    }
}
