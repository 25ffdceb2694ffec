// Prepares pictures and videos for a message. Only browsers can decode them.
//
// No picture may leave the device with its metadata, such as its place. `withoutMetadata` removes that
// without a loss of quality, on all platforms. For other formats a browser encodes the pixels again. If
// neither works, the function fails instead of sending the original.
import { CarillonError } from "../errors.ts";
import { mayMove, withoutMetadata } from "./metadata.ts";

/** The longer side of a thumbnail. Messages carry it, and the cluster accepts at most 16,384 bytes. */
const THUMBNAIL_PIXELS = 96;
const THUMBNAIL_QUALITY = 0.6;
/** The longer side of the version for bubbles, which suits screens with two pixels a point. */
const PREVIEW_PIXELS = 800;
const PREVIEW_QUALITY = 0.8;
const FULL_QUALITY = 0.92;
/** How long a browser may take to tell the size and the duration of a video. */
const PROBE_MS = 3_000;

export interface FileData {
  bytes: Uint8Array<ArrayBuffer>;
  type: string;
}

/** Unset if this platform has no canvas, or cannot decode the format. */
async function decode({ bytes, type }: FileData) {
  if (!globalThis.OffscreenCanvas) return;
  return createImageBitmap(new Blob([bytes], { type })).catch(() => undefined);
}

/** Encodes a picture whose longer side has at most `pixels`. The result has no metadata. */
async function encode(bitmap: ImageBitmap, pixels: number, type: string, quality: number): Promise<FileData> {
  const scale = Math.min(1, pixels / Math.max(bitmap.width, bitmap.height));
  const side = (length: number) => Math.max(1, Math.round(length * scale));
  const canvas = new OffscreenCanvas(side(bitmap.width), side(bitmap.height));
  const context = canvas.getContext("2d")!;
  context.imageSmoothingQuality = "high";
  context.drawImage(bitmap, 0, 0, canvas.width, canvas.height);
  const blob = await canvas.convertToBlob({ type, quality });
  return { bytes: new Uint8Array(await blob.arrayBuffer()), type: blob.type };
}

/**
 * The type of the full and the small version. JPEG has no transparency, so only photos get it. A thumbnail
 * is always a JPEG: it shows only until the picture has loaded.
 */
const encodingOf = (type: string) => (/jpeg|hei[cf]|tiff/.test(type) ? "image/jpeg" : "image/webp");

function unsupported(type: string): never {
  const message = `cannot remove the metadata of this ${type} picture: convert it to JPEG, or send it with \`asFiles\``;
  throw new CarillonError("invalid_argument", message, "UNSUPPORTED_PICTURE");
}

/** A picture without its metadata. Browsers add its size, a thumbnail and a small version. */
export async function preparePicture(file: FileData) {
  const clean = withoutMetadata(file.bytes);
  const bitmap = await decode(clean ?? file);
  if (!bitmap) return { full: clean ?? unsupported(file.type) };
  try {
    const { width, height } = bitmap;
    const type = encodingOf((clean ?? file).type);
    // The small version of an animation would not move.
    const isLarge = Math.max(width, height) > PREVIEW_PIXELS && !(clean && mayMove(clean));
    const [full, thumbnail, preview] = await Promise.all([
      clean ?? encode(bitmap, Infinity, type, FULL_QUALITY),
      encode(bitmap, THUMBNAIL_PIXELS, "image/jpeg", THUMBNAIL_QUALITY),
      isLarge ? encode(bitmap, PREVIEW_PIXELS, type, PREVIEW_QUALITY) : undefined,
    ]);

    // The small version only saves a download, so it is dropped unless it has fewer bytes.
    const isSmaller = preview && preview.bytes.length < full.bytes.length;
    return { full, width, height, thumbnail: thumbnail.bytes, preview: isSmaller ? preview : undefined };
  } finally {
    bitmap.close();
  }
}

/** A picture without its metadata. Browsers reduce its longer side to `pixels`. */
export async function shrinkPicture(file: FileData, pixels: number) {
  const clean = withoutMetadata(file.bytes);
  const bitmap = await decode(clean ?? file);
  try {
    // A clean picture that is small enough stays as it is. Without a decoder, it stays in any size.
    if (!bitmap || (clean && Math.max(bitmap.width, bitmap.height) <= pixels))
      return clean ?? unsupported(file.type);
    return await encode(bitmap, pixels, encodingOf(file.type), FULL_QUALITY);
  } finally {
    bitmap?.close();
  }
}

/** The size and the duration of a video or a sound, as far as this platform can tell. */
export async function probe({ bytes, type }: FileData) {
  const player = globalThis.document?.createElement("video");
  if (!player) return {};
  const url = URL.createObjectURL(new Blob([bytes], { type }));
  await new Promise(resolve => {
    player.onloadedmetadata = player.onerror = resolve;
    setTimeout(resolve, PROBE_MS);
    Object.assign(player, { preload: "metadata", src: url });
  });
  const { videoWidth: width, videoHeight: height, duration } = player;
  // Loading without a source releases the browser's decoder.
  player.removeAttribute("src");
  player.load();
  URL.revokeObjectURL(url);
  return { width, height, duration_ms: Number.isFinite(duration) ? Math.round(duration * 1_000) : undefined };
}
