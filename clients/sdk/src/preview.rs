//! Makes the thumbnail and the small version of a picture, as the TypeScript SDK does.
//!
//! Only the codecs come from `image`. Its `DynamicImage` would add code for ten pixel types to each
//! app, and its scaling ignores that transparent pixels have no colour.
//!
//! The SDK calls [`Reduced::of`] before it uploads a picture. The thumbnail is inside the message,
//! and shows at once. The small version is a second file, which saves the download of the original.
//! Both are optional, so each failure here yields none instead of an error.

use std::io::Cursor;
use std::panic::{AssertUnwindSafe, catch_unwind};

use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use image::codecs::jpeg::{JpegDecoder, JpegEncoder};
use image::codecs::png::{CompressionType, FilterType, PngDecoder, PngEncoder};
use image::codecs::webp::WebPDecoder;
use image::{ExtendedColorType, ImageDecoder, ImageEncoder, Limits};
use img_parts::png::Png;

use crate::picture::Picture;

/// The longer side of a thumbnail. Messages carry it, so it is small.
const THUMBNAIL_PIXELS: u64 = 96;
const THUMBNAIL_QUALITY: u8 = 60;
/// The longer side of the version for bubbles, which suits screens with two pixels a point.
const PREVIEW_PIXELS: u64 = 800;
const PREVIEW_QUALITY: u8 = 80;
/// A small file can declare any size. This fits a photo of 50 megapixels.
const DECODED_BYTES_MAX: u64 = 160 << 20;
const OPAQUE: u8 = u8::MAX;

/// Returns the address of a picture for a bubble or a grid: its small version, or else the picture
/// itself. Returns `None` if the attachment is no picture.
pub fn preview_of(content: &v1::Content, attachment_index: usize) -> Option<&str> {
    let Some(Kind::Image(image)) = &content.attachments.get(attachment_index)?.kind else {
        return None;
    };
    // A sender must not hide a foreign host behind a picture of the cluster.
    // Only files that were uploaded to the cluster have the scheme `media:`.
    let preview = Some(&image.preview_url).filter(|url| url.starts_with("media:"));
    let original = image.media.as_ref().map(|media| &media.url);
    preview.or(original).map(String::as_str)
}

/// The reduced forms of a picture. They are upright, and have no metadata but a colour profile.
#[derive(Default)]
pub(crate) struct Reduced {
    /// A JPEG picture; may be empty.
    pub(crate) thumbnail: Vec<u8>,
    /// The small version, and its MIME type.
    pub(crate) preview: Option<(Vec<u8>, &'static str)>,
}

impl Reduced {
    /// The result is empty if the picture is damaged, too large, or not a JPEG, PNG or WebP picture.
    pub(crate) fn of(picture: &Picture) -> Self {
        // The file may come from anybody, and a bug of a decoder must not stop the message.
        let reduced = catch_unwind(AssertUnwindSafe(|| Self::try_of(picture)));
        reduced.ok().flatten().unwrap_or_default()
    }

    fn try_of(picture: &Picture) -> Option<Self> {
        let (mut decoder, is_animated) = open(&picture.bytes)?;
        // A profile for grey or CMYK does not fit the result, which is RGB.
        let profile = decoder.icc_profile().ok().flatten();
        // Bytes 16 to 20 of an ICC profile name its colour space.
        let profile = profile.filter(|profile| profile.get(16..20) == Some(&b"RGB "[..]));
        let full = Raster::decode(decoder)?;
        let small = full.shrink(PREVIEW_PIXELS, picture.orientation);
        // The small version of an animated picture would not move, and that of an HDR one is pale.
        let needs_original = is_animated || is_hdr_png(picture);
        let preview = if needs_original || full.width.max(full.height) <= PREVIEW_PIXELS {
            None
        } else if small.pixels().iter().all(|pixel| pixel[3] == OPAQUE) {
            small.jpeg(PREVIEW_QUALITY, profile).zip(Some("image/jpeg"))
        } else {
            small.png(profile).zip(Some("image/png"))
        };
        // `small` is upright already, which is the orientation 1.
        let thumbnail = small.shrink(THUMBNAIL_PIXELS, 1);
        Some(Self {
            thumbnail: thumbnail.jpeg(THUMBNAIL_QUALITY, None)?,
            preview: preview.filter(|(bytes, _)| bytes.len() < picture.bytes.len()),
        })
    }
}

/// Whether a picture is a PNG picture with the transfer function PQ (16) or HLG (18).
fn is_hdr_png(picture: &Picture) -> bool {
    Png::from_bytes(picture.bytes.clone()).is_ok_and(|png| {
        let chunk = png.chunk_by_type(*b"cICP");
        chunk.is_some_and(|chunk| matches!(chunk.contents()[..], [_, 16 | 18, ..]))
    })
}

/// Returns the decoder of a picture, and whether the picture is animated.
fn open(bytes: &[u8]) -> Option<(Box<dyn ImageDecoder + '_>, bool)> {
    let source = Cursor::new(bytes);
    if bytes.starts_with(b"\x89PNG") {
        let mut limits = Limits::default();
        limits.max_alloc = Some(DECODED_BYTES_MAX);
        let png = PngDecoder::with_limits(source, limits).ok()?;
        let is_animated = png.is_apng().ok()?;
        Some((Box::new(png), is_animated))
    } else if bytes.starts_with(b"RIFF") {
        let webp = WebPDecoder::new(source).ok()?;
        let is_animated = webp.has_animation();
        Some((Box::new(webp), is_animated))
    } else {
        Some((Box::new(JpegDecoder::new(source).ok()?), false))
    }
}

/// A decoded picture, with a byte for each channel.
struct Raster {
    bytes: Vec<u8>,
    width: u64,
    height: u64,
    /// From 1 to 4: grey or RGB, each without or with alpha.
    channels: usize,
}

impl Raster {
    fn decode(decoder: Box<dyn ImageDecoder + '_>) -> Option<Self> {
        let ((width, height), color) = (decoder.dimensions(), decoder.color_type());
        if !(1..=DECODED_BYTES_MAX).contains(&decoder.total_bytes()) {
            return None;
        }
        let (mut bytes, size_bytes) = (Vec::new(), decoder.total_bytes() as usize);
        bytes.try_reserve_exact(size_bytes).ok()?;
        bytes.resize(size_bytes, 0);
        decoder.read_image_boxed(&mut bytes).ok()?;
        // The picture has 16 bits a channel. The high byte of each is enough.
        if color.bytes_per_pixel() > color.channel_count() {
            let high_byte = |pair: &[u8; 2]| u16::from_ne_bytes(*pair).to_be_bytes()[0];
            bytes = bytes.as_chunks::<2>().0.iter().map(high_byte).collect();
        }
        Some(Self {
            bytes,
            width: width.into(),
            height: height.into(),
            channels: color.channel_count().into(),
        })
    }

    /// Returns an upright RGBA picture whose longer side has at most `pixels`. `orientation` is
    /// that of EXIF.
    fn shrink(&self, pixels: u64, orientation: u8) -> Self {
        let longer = self.width.max(self.height);
        // Scales a side to the nearest pixel, and never enlarges it.
        let side = |length: u64| ((length * pixels.min(longer) + longer / 2) / longer).max(1);
        let (columns, rows) = (side(self.width), side(self.height));
        // The orientations 5 to 8 swap the axes. The loop maps each pixel of the result back to its
        // cell in the source: it swaps, and then mirrors the axes that the orientation has
        // mirrored.
        let turn = |x: u64, y: u64| if orientation > 4 { (y, x) } else { (x, y) };
        let (width, height) = turn(columns, rows);
        let mut bytes = Vec::new();
        for at in 0..width * height {
            let (mut x, mut y) = turn(at % width, at / width);
            if matches!(orientation, 2 | 3 | 7 | 8) {
                x = columns - 1 - x;
            }
            if matches!(orientation, 3 | 4 | 6 | 7) {
                y = rows - 1 - y;
            }
            bytes.extend(self.mean(x, y, columns, rows));
        }
        Self {
            bytes,
            width,
            height,
            channels: 4,
        }
    }

    /// Returns the mean colour of one cell of a grid over the picture.
    /// Each pixel counts by its area in the cell and by its alpha, so a transparent one adds no
    /// colour.
    fn mean(&self, x: u64, y: u64, columns: u64, rows: u64) -> [u8; 4] {
        let (mut sums, mut opacity) = ([0_u64; 3], 0_u64);
        let across = covered(x, columns, self.width);
        for (row, height) in covered(y, rows, self.height) {
            for (column, width) in across.clone() {
                let start = (row * self.width + column) as usize * self.channels;
                let (colour, alpha) = match self.bytes[start..start + self.channels] {
                    [grey] => ([grey; 3], OPAQUE),
                    [grey, alpha] => ([grey; 3], alpha),
                    [red, green, blue] => ([red, green, blue], OPAQUE),
                    [red, green, blue, alpha] => ([red, green, blue], alpha),
                    _ => unreachable!("a pixel has 1 to 4 channels"),
                };
                let weight = width * height * u64::from(alpha);
                opacity += weight;
                for (sum, value) in sums.iter_mut().zip(colour) {
                    *sum += weight * u64::from(value);
                }
            }
        }
        let divide = |sum: u64, count: u64| ((sum + count / 2) / count.max(1)) as u8;
        let [red, green, blue] = sums.map(|sum| divide(sum, opacity));
        // The shares of a cell add up to `width` across and to `height` down, so this is its area.
        [red, green, blue, divide(opacity, self.width * self.height)]
    }

    /// Returns the pixels of a result of `shrink`.
    fn pixels(&self) -> &[[u8; 4]] {
        self.bytes.as_chunks::<4>().0
    }

    /// JPEG has no transparency, so the picture gets a white background.
    fn jpeg(&self, quality: u8, profile: Option<Vec<u8>>) -> Option<Vec<u8>> {
        // `!value` is the distance from white, which the alpha scales.
        let on_white = |&[red, green, blue, alpha]: &[u8; 4]| {
            [red, green, blue].map(|value| !((u16::from(!value) * u16::from(alpha) / 255) as u8))
        };
        let rgb: Vec<u8> = self.pixels().iter().flat_map(on_white).collect();
        let mut file = Vec::new();
        let encoder = JpegEncoder::new_with_quality(&mut file, quality);
        self.encode(encoder, &rgb, ExtendedColorType::Rgb8, profile)?;
        Some(file)
    }

    fn png(&self, profile: Option<Vec<u8>>) -> Option<Vec<u8>> {
        let mut file = Vec::new();
        let encoder =
            PngEncoder::new_with_quality(&mut file, CompressionType::Default, FilterType::Adaptive);
        self.encode(encoder, &self.bytes, ExtendedColorType::Rgba8, profile)?;
        Some(file)
    }

    fn encode(
        &self,
        mut encoder: impl ImageEncoder,
        bytes: &[u8],
        color: ExtendedColorType,
        profile: Option<Vec<u8>>,
    ) -> Option<()> {
        if let Some(profile) = profile {
            encoder.set_icc_profile(profile).ok()?;
        }
        let (width, height) = (self.width as u32, self.height as u32);
        encoder.write_image(bytes, width, height, color).ok()
    }
}

/// Divides a line of `pixels` into `cells`. Returns the pixels that a cell covers, each with its
/// share. The shares of a cell add up to `pixels`.
/// It counts in units of 1/`cells` pixel, so all borders are whole numbers.
fn covered(cell: u64, cells: u64, pixels: u64) -> impl Iterator<Item = (u64, u64)> + Clone {
    let (start, end) = (cell * pixels, (cell + 1) * pixels);
    (start / cells..end.div_ceil(cells))
        .map(move |at| (at, end.min((at + 1) * cells) - start.max(at * cells)))
}

#[cfg(test)]
pub(crate) mod tests {
    use image::codecs::webp::WebPEncoder;
    use image::metadata::Orientation;
    use image::{DynamicImage, Rgba, RgbaImage};
    use img_parts::jpeg::Jpeg;
    use img_parts::png::PngChunk;
    use img_parts::{Bytes, ImageEXIF as _, ImageICC as _};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::picture::tests::EXIF;

    /// Decoding without optimization is slow, so the pictures are barely large enough.
    const WIDTH: u32 = 804;
    const HEIGHT: u32 = 16;

    /// Returns a picture whose left half is red, and whose right half is blue and has this alpha.
    /// Its green is noise, which makes lossless files large.
    fn flag(width: u32, alpha: u8) -> DynamicImage {
        let mut random = StdRng::seed_from_u64(0);
        let pixel = |x: u32, _: u32| {
            let green: u8 = random.random_range(0..64);
            if x < width / 2 {
                Rgba([255, green, 0, OPAQUE])
            } else {
                Rgba([0, green, 255, alpha])
            }
        };
        RgbaImage::from_fn(width, HEIGHT, pixel).into()
    }

    fn png(picture: &DynamicImage) -> Bytes {
        let mut file = Vec::new();
        let (compression, filter) = (CompressionType::Uncompressed, FilterType::NoFilter);
        let encoder = PngEncoder::new_with_quality(&mut file, compression, filter);
        picture.write_with_encoder(encoder).expect("encoded");
        file.into()
    }

    /// Returns a JPEG picture that gets a small version.
    pub(crate) fn photo() -> Bytes {
        let mut file = Vec::new();
        let encoder = JpegEncoder::new_with_quality(&mut file, 100);
        let picture = flag(WIDTH, OPAQUE).into_rgb8();
        picture.write_with_encoder(encoder).expect("encoded");
        file.into()
    }

    fn reduce(file: Bytes) -> Reduced {
        Reduced::of(&Picture::clean(file).expect("a picture"))
    }

    fn decode(file: &[u8]) -> RgbaImage {
        let picture = image::load_from_memory(file).expect("a picture");
        picture.into_rgba8()
    }

    #[test]
    fn rotated_jpeg_becomes_upright_and_keeps_only_its_colour_profile() {
        let profile = Bytes::from_static(b"0123456789abmntrRGB XYZ ");
        let mut original = Jpeg::from_bytes(photo()).expect("a picture");
        original.set_exif(Some(Bytes::from_static(EXIF)));
        original.set_icc_profile(Some(profile.clone()));
        let reduced = reduce(original.encoder().bytes());
        assert_eq!(decode(&reduced.thumbnail).dimensions(), (2, 96));
        let (file, mime_type) = reduced.preview.expect("a small version");
        let small = decode(&file);
        assert_eq!((small.dimensions(), mime_type), ((16, 800), "image/jpeg"));
        assert!(small.get_pixel(8, 8)[0] > 200 && small.get_pixel(8, 790)[2] > 200);
        let parts = Jpeg::from_bytes(file.into()).expect("a picture");
        assert_eq!((parts.exif(), parts.icc_profile()), (None, Some(profile)));
    }

    #[test]
    fn each_orientation_becomes_upright() {
        let original = flag(3, OPAQUE);
        let file = png(&original);
        let raster = Raster::decode(open(&file).expect("opened").0).expect("decoded");
        for orientation in 1..=8 {
            let mut expected = original.clone();
            expected.apply_orientation(Orientation::from_exif(orientation).expect("valid"));
            let upright = raster.shrink(PREVIEW_PIXELS, orientation);
            assert_eq!(upright.bytes, expected.as_bytes(), "{orientation}");
        }
    }

    #[test]
    fn transparent_png_stays_transparent_and_its_thumbnail_is_white() {
        let reduced = reduce(png(&flag(WIDTH, 0)));
        let (file, mime_type) = reduced.preview.expect("a small version");
        let small = decode(&file);
        let alphas = [0, 799].map(|x| small.get_pixel(x, 0)[3]);
        assert_eq!((mime_type, alphas), ("image/png", [OPAQUE, 0]));
        let Rgba(corner) = *decode(&reduced.thumbnail).get_pixel(95, 0);
        assert!(corner.iter().all(|value| *value > 240), "{corner:?}");
    }

    #[test]
    fn opaque_picture_of_any_colour_type_becomes_jpeg() {
        let picture = flag(WIDTH, OPAQUE);
        let mut webp = Vec::new();
        let encoder = WebPEncoder::new_lossless(&mut webp);
        picture.write_with_encoder(encoder).expect("encoded");
        for (file, is_red) in [
            (Bytes::from(webp), true),
            (png(&DynamicImage::from(picture.to_rgba16())), true),
            (png(&DynamicImage::from(picture.to_luma8())), false),
        ] {
            let (small, mime_type) = reduce(file).preview.expect("a small version");
            let red = decode(&small).get_pixel(8, 8)[0];
            assert_eq!((mime_type, red > 200), ("image/jpeg", is_red));
        }
    }

    #[test]
    fn small_compact_animated_or_hdr_picture_gets_only_a_thumbnail() {
        let mut animated = Png::from_bytes(png(&flag(WIDTH, OPAQUE))).expect("a picture");
        // One frame, which covers the picture.
        let frame = [0, WIDTH, HEIGHT, 0, 0, 0].map(u32::to_be_bytes).concat();
        for chunk in [
            PngChunk::new(*b"fcTL", Bytes::from([frame, vec![0, 0]].concat())),
            PngChunk::new(*b"acTL", Bytes::from_static(b"\0\0\0\x01\0\0\0\0")),
        ] {
            animated.chunks_mut().insert(1, chunk);
        }
        let mut hdr = Png::from_bytes(png(&flag(WIDTH, OPAQUE))).expect("a picture");
        let pq = PngChunk::new(*b"cICP", Bytes::from_static(&[9, 16, 0, 1]));
        hdr.chunks_mut().insert(1, pq);
        let mut compact = Vec::new();
        let white = RgbaImage::from_pixel(WIDTH, HEIGHT, Rgba([255; 4]));
        let encoder =
            PngEncoder::new_with_quality(&mut compact, CompressionType::Best, FilterType::Adaptive);
        white.write_with_encoder(encoder).expect("encoded");
        for file in [
            png(&flag(800, OPAQUE)),
            Bytes::from(compact),
            animated.encoder().bytes(),
            hdr.encoder().bytes(),
        ] {
            let reduced = reduce(file);
            assert!(reduced.preview.is_none() && !reduced.thumbnail.is_empty());
        }
    }

    #[test]
    fn decompression_bomb_and_damaged_picture_get_nothing() {
        let mut bomb = photo().to_vec();
        let frame = bomb.windows(2).position(|pair| pair == b"\xff\xc0");
        // 8,224 pixels a side are 194 MiB. Without a limit, the decoder invents the missing data.
        bomb[frame.expect("a frame") + 5..][..4].fill(0x20);
        let mut damaged = Png::from_bytes(png(&flag(WIDTH, OPAQUE))).expect("a picture");
        damaged.remove_chunks_by_type(*b"IDAT");
        for file in [Bytes::from(bomb), damaged.encoder().bytes()] {
            let reduced = reduce(file);
            assert!(reduced.preview.is_none() && reduced.thumbnail.is_empty());
        }
    }

    #[test]
    fn preview_of_ignores_a_foreign_host() {
        let image = v1::Image {
            media: Some(v1::Media {
                url: "media:a".to_owned(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut content = v1::Content::default();
        content.attachments.push(v1::Attachment {
            kind: Some(Kind::Image(Box::new(image))),
            ..Default::default()
        });
        for (url, expected) in [("media:b", "media:b"), ("https://example.com", "media:a")] {
            if let Some(Kind::Image(image)) = &mut content.attachments[0].kind {
                image.preview_url = url.to_owned();
            }
            assert_eq!(preview_of(&content, 0), Some(expected));
        }
        assert_eq!(preview_of(&content, 1), None);
    }
}
