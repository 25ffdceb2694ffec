// Removes the metadata of pictures and videos, such as the place and the camera, without decoding them. A
// picture keeps only the parts that it needs to be shown, so unknown parts and trailing data go, too.
//
// The SDK calls it before each upload, so that a user does not reveal where a photo was taken. Each `clean…`
// function returns `undefined` or throws a `RangeError` if it cannot do that safely. The caller then encodes
// the picture again, or rejects it.
type Bytes = Uint8Array<ArrayBuffer>;

const ORIENTATION_TAG = 0x112;
/** The chunks that stay: those for pixels, transparency, colours and animation. */
const PNG_CHUNKS = /^(IHDR|PLTE|IDAT|IEND|tRNS|gAMA|cHRM|sRGB|iCCP|cICP|sBIT|acTL|fcTL|fdAT)$/;
const WEBP_CHUNKS = /^(VP8[ LX]|ALPH|ANIM|ANMF|ICCP)$/;
/** The flags of a WebP picture that announce EXIF and XMP. */
const WEBP_METADATA_FLAGS = 0x0c;
const WEBP_ANIMATION_FLAG = 0x02;
/** The segments of applications that a JPEG picture needs for its colours: APP0, APP2 and APP14. */
const JPEG_SEGMENTS: Record<number, string> = { 0xe0: "JFIF", 0xe2: "ICC_PROFILE", 0xee: "Adobe" };
/** The boxes with which an MP4 or QuickTime file starts, and those with user data, tags and XMP. */
const VIDEO_STARTS = /^(ftyp|moov|mdat|wide|free|skip)$/;
const VIDEO_METADATA = /^(udta|meta|uuid)$/;

const textAt = (bytes: Bytes, at: number, length: number) =>
  String.fromCharCode(...bytes.subarray(at, at + length));
const viewOf = (bytes: Bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);

function join(parts: Bytes[]) {
  const joined = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  parts.reduce((at, part) => (joined.set(part, at), at + part.length), 0);
  return joined;
}

/** How to turn the picture, from 1 (not at all) to 8. `exif` starts with its TIFF header, or with "Exif". */
function orientationOf(exif: Bytes) {
  const tiff = viewOf(exif.subarray(textAt(exif, 0, 4) === "Exif" ? 6 : 0));
  try {
    // The header has the byte order ("II" is little-endian), and at byte 4 the offset of a directory. That
    // has a count, and entries of 12 bytes: a tag, a type, a count, and at byte 8 the value.
    const isLittle = tiff.getUint8(0) === 0x49;
    const start = tiff.getUint32(4, isLittle);
    for (let at = start + 2, left = tiff.getUint16(start, isLittle); left--; at += 12)
      if (tiff.getUint16(at, isLittle) === ORIENTATION_TAG) return tiff.getUint16(at + 8, isLittle);
  } catch {
    // Browsers ignore damaged metadata, too.
  }
  return 1;
}

/**
 * A JPEG segment with EXIF data whose only entry is the orientation. The first line has the marker APP1, the
 * length, "Exif" and a big-endian TIFF header. The second has the directory with its one entry.
 */
// prettier-ignore
const orientationSegment = (orientation: number) => Uint8Array.of(
  0xff, 0xe1, 0, 34, 0x45, 0x78, 0x69, 0x66, 0, 0, 0x4d, 0x4d, 0, 42, 0, 0, 0, 8,
  0, 1, 0x01, 0x12, 0, 3, 0, 0, 0, 1, 0, orientation, 0, 0, 0, 0, 0, 0);

/**
 * A segment has 0xff, a marker, and a length of 2 bytes that counts itself. Further 0xff before it are
 * padding. The markers: 0xd9 ends the picture, 0xda starts a scan, 0xfe is a comment, and 0xe0 to 0xef are
 * APP0 to APP15. Without an end marker the file is damaged, and the result is unset.
 */
function cleanJpeg(bytes: Bytes) {
  const parts = [bytes.subarray(0, 2)];
  for (let at = 2; bytes[at] === 0xff;) {
    while (bytes[at + 1] === 0xff) at++;
    const marker = bytes[at + 1]!;
    if (marker === 0xd9) return join([...parts, bytes.subarray(at, at + 2)]);
    let end = at + 2 + viewOf(bytes).getUint16(at + 2);
    // The data of a scan ends at a marker other than an escaped 0xff or a restart.
    const isMarker = (next = 0) => next !== 0 && (next < 0xd0 || next > 0xd7);
    if (marker === 0xda)
      while (end < bytes.length && !(bytes[end] === 0xff && isMarker(bytes[end + 1]))) end++;
    const name = textAt(bytes, at + 4, 11);
    const isMetadata = marker === 0xfe || (marker >= 0xe0 && marker <= 0xef);
    // No name starts with U+FFFF, so a marker that is not listed never matches.
    if (!isMetadata || name.startsWith(JPEG_SEGMENTS[marker] ?? "\uffff"))
      parts.push(bytes.subarray(at, end));
    else if (marker === 0xe1 && name.startsWith("Exif")) {
      const orientation = orientationOf(bytes.subarray(at + 4, end));
      if (orientation > 1) parts.push(orientationSegment(orientation));
    }
    at = end;
  }
}

/**
 * After a signature of 8 bytes, each chunk has a length, a name, its data and a checksum: 12 bytes plus data.
 */
function cleanPng(bytes: Bytes) {
  const parts = [bytes.subarray(0, 8)];
  for (let at = 8; ;) {
    const chunk = bytes.subarray(at, (at += 12 + viewOf(bytes).getUint32(at)));
    const name = textAt(chunk, 4, 4);
    // Without this chunk the picture would appear turned, so the caller must encode it again.
    if (name === "eXIf" && orientationOf(chunk.subarray(8)) > 1) return;
    if (PNG_CHUNKS.test(name)) parts.push(chunk);
    if (name === "IEND") return join(parts);
  }
}

/** After a header of 12 bytes, each chunk has a name, a length, and data that is padded to an even length. */
function cleanWebp(bytes: Bytes) {
  const parts = [bytes.subarray(0, 12)];
  for (let at = 12, end = 8 + viewOf(bytes).getUint32(4, true); at < end;) {
    const size = viewOf(bytes).getUint32(at + 4, true);
    const chunk = bytes.subarray(at, (at += 8 + size + (size % 2)));
    const name = textAt(chunk, 0, 4);
    if (name === "EXIF" && orientationOf(chunk.subarray(8)) > 1) return;
    if (WEBP_CHUNKS.test(name)) parts.push(chunk);
  }
  const clean = join(parts);
  // The header has the size of the rest. Byte 20 has the flags, if the first chunk is VP8X.
  viewOf(clean).setUint32(4, clean.length - 8, true);
  if (textAt(clean, 12, 4) === "VP8X") clean[20]! &= ~WEBP_METADATA_FLAGS;
  return clean;
}

/**
 * After a header of 13 bytes and a colour table come frames (0x2c) and extensions, until the trailer (0x3b).
 * Each has a head, and then blocks that start with their length. A block of length 0 ends them.
 */
function cleanGif(bytes: Bytes) {
  const byteAt = (at: number) => viewOf(bytes).getUint8(at);
  const colorTableBytes = (flags: number) => (flags & 0x80 ? 3 * 2 ** ((flags & 7) + 1) : 0);
  let at = 13 + colorTableBytes(byteAt(10));
  const parts = [bytes.subarray(0, at)];
  while (byteAt(at) !== 0x3b) {
    const [start, isFrame] = [at, byteAt(at) === 0x2c];
    at += isFrame ? 11 + colorTableBytes(byteAt(at + 9)) : 2;
    while (byteAt(at)) at += 1 + byteAt(at);
    at++;
    // Of the extensions, a frame's delay and the number of loops stay.
    const isKept = isFrame || byteAt(start + 1) === 0xf9 || textAt(bytes, start + 3, 8) === "NETSCAPE";
    if (isKept) parts.push(bytes.subarray(start, at));
  }
  return join([...parts, bytes.subarray(at, at + 1)]);
}

const FORMATS = [
  { type: "image/jpeg", start: /^\xff\xd8\xff/, clean: cleanJpeg },
  { type: "image/png", start: /^\x89PNG/, clean: cleanPng },
  { type: "image/webp", start: /^RIFF.{4}WEBP/s, clean: cleanWebp },
  { type: "image/gif", start: /^GIF8/, clean: cleanGif },
];

/**
 * A JPEG, PNG, WebP or GIF picture without its metadata, with the same pixels and orientation. Unset for other
 * formats, for damaged files, and if a picture other than a JPEG one would lose its orientation.
 */
export function withoutMetadata(bytes: Bytes): { bytes: Bytes; type: string } | undefined {
  const format = FORMATS.find(({ start }) => start.test(textAt(bytes, 0, 12)));
  try {
    const clean = format?.clean(bytes);
    return clean && { bytes: clean, type: format!.type };
  } catch (error) {
    // A part reaches beyond the end of the file.
    if (!(error instanceof RangeError)) throw error;
  }
}

/** Whether a result of `withoutMetadata` may have several frames. */
export function mayMove({ bytes, type }: { bytes: Bytes; type: string }): boolean {
  if (type === "image/webp")
    return textAt(bytes, 12, 4) === "VP8X" && Boolean(bytes[20]! & WEBP_ANIMATION_FLAG);
  if (type !== "image/png") return type === "image/gif";
  for (let at = 8; at + 8 <= bytes.length; at += 12 + viewOf(bytes).getUint32(at))
    if (textAt(bytes, at + 4, 4) === "acTL") return true;
  return false;
}

/**
 * Overwrites the metadata of an MP4 or QuickTime video with padding, because the file refers to its frames by
 * their offsets. The rotation is no metadata, and stays. Other formats stay unchanged.
 */
export function eraseVideoMetadata(bytes: Bytes): void {
  if (VIDEO_STARTS.test(textAt(bytes, 4, 4))) eraseBoxes(bytes, ["moov", "trak"]);
}

/**
 * Turns each box with metadata into a `free` box of zeros. A box has a size, a name and a body. The list is
 * the path of the boxes to enter, one for each level.
 */
function eraseBoxes(bytes: Bytes, [container, ...deeper]: string[]) {
  const view = viewOf(bytes);
  // 16 bytes are the longest header, so no read below leaves the buffer. A shorter rest stays unchanged.
  for (let at = 0; at + 16 <= bytes.length;) {
    // The size 1 announces one of 64 bits, and 0 means the rest.
    const isLong = view.getUint32(at) === 1;
    const size = isLong ? Number(view.getBigUint64(at + 8)) : view.getUint32(at) || bytes.length - at;
    const headerBytes = isLong ? 16 : 8;
    if (size < headerBytes) return;
    const [name, body] = [textAt(bytes, at + 4, 4), bytes.subarray(at + headerBytes, at + size)];
    if (name === container) eraseBoxes(body, deeper);
    else if (VIDEO_METADATA.test(name)) {
      bytes.set(new TextEncoder().encode("free"), at + 4);
      body.fill(0);
    }
    at += size;
  }
}
