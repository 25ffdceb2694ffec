// Sends files through the outbox, and uploads single ones.
//
// The outbox is the device's queue of unsent changes on disk. `sendFiles` stores the message and its files
// there in one transaction, so it needs no network. The content names each file by an `outbox:` address,
// which the SDK replaces after the upload. A thumbnail is a tiny picture inside the message, and a preview is
// a smaller file.
import type { Chat, SendOptions } from "../api.ts";
import { mimeTypeOf } from "../connection/wire.ts";
import type { Attachment, Content, Media } from "../contract.ts";
import { OUTBOX_SCHEME } from "../core/model.ts";
import { CarillonError } from "../errors.ts";
import { transfer } from "../files.ts";
import { randomId } from "../ids.ts";
import { deviceOf } from "../internals.ts";
import { enqueue } from "../store/outbox.ts";
import { eraseVideoMetadata } from "./metadata.ts";
import { preparePicture, probe, shrinkPicture, type FileData } from "./pictures.ts";

/** The attachments of one message. */
export const FILES_MAX = 30;
/** One thumbnail, and all of a message together, whose content has at most 65,536 bytes. */
const THUMBNAIL_BYTES_MAX = 16_384;
const THUMBNAILS_BYTES_MAX = 32_768;
const AVATAR_PIXELS = 512;

/**
 * A `File` or `Blob`, or the bytes of a file with its MIME type. Platforms that cannot decode pictures may add
 * the size in pixels, and up to 16 KiB of JPEG picture in Base64.
 */
export type FileSource =
  | Blob
  | { bytes: Uint8Array; type: string; name?: string; width?: number; height?: number; thumbnail?: string };

export interface FilesOptions extends SendOptions {
  /** The caption. */
  text?: string;
  /** The other parts of the message, such as a caption with styles and mentions. */
  content?: Content;
  /** Sends all files unchanged, as attachments of the kind `file`. They keep their metadata. */
  asFiles?: boolean;
}

async function readFile(file: FileSource): Promise<FileData> {
  // A browser presents a dropped folder as a file, and fails to read it.
  const bytes =
    "arrayBuffer" in file
      ? await file.arrayBuffer().then(
          buffer => new Uint8Array(buffer),
          () => undefined,
        )
      : new Uint8Array(file.bytes);
  if (!bytes?.length) {
    const message = `cannot send ${nameOf(file) ?? "the file"}: it is empty, a folder, or not readable; choose another file`;
    throw new CarillonError("invalid_argument", message, "UNREADABLE_FILE");
  }
  return { bytes, type: mimeTypeOf(file) };
}

const nameOf = (file: FileSource) => (file as { name?: string }).name;
const describe = ({ bytes, type }: FileData) => ({ mime_type: type, size_bytes: bytes.length });

/**
 * The attachment of a file. `keep` returns the address under which the outbox has a file. `count` is the
 * number of the message's files, which share the bytes for thumbnails.
 */
async function attach(file: FileSource, keep: (data: FileData) => string, count: number, asFile = false) {
  const data = await readFile(file);
  // Only the form with `bytes` has these fields. A `Blob` has a method `bytes`, hence the second test.
  const { width, height, thumbnail } = "bytes" in file && !("arrayBuffer" in file) ? file : ({} as never);
  const mediaOf = (kept: FileData, name = nameOf(file)): Media => ({
    ...describe(kept),
    name,
    url: keep(kept),
  });

  // An SVG can contain scripts, and its metadata cannot be removed here, so it is a plain file.
  const kind = asFile || data.type.includes("svg") ? "file" : data.type.split("/")[0];
  let attachment: Attachment;
  if (kind === "image") {
    // What the SDK measures replaces the caller's size, and its thumbnail is preferred if it fits.
    const picture = { width, height, ...(await preparePicture(data)) };
    const { full, thumbnail: small } = picture;
    const fits = small && small.length <= Math.min(THUMBNAIL_BYTES_MAX, THUMBNAILS_BYTES_MAX / count);
    // A converted picture gets the extension of its new type: the part after "image/".
    const name =
      full.type === data.type ? nameOf(file) : nameOf(file)?.replace(/\.\w+$/, `.${full.type.slice(6)}`);
    const media = {
      ...mediaOf(full, name),
      thumbnail: fits ? btoa(String.fromCharCode(...small)) : thumbnail,
    };
    const preview_url = picture.preview && keep(picture.preview);
    attachment = { image: { media, width: picture.width, height: picture.height, preview_url } };
  } else if (kind === "video") {
    // This changes the bytes in place. `readFile` has made a copy, so the caller's stay intact.
    eraseVideoMetadata(data.bytes);
    attachment = { video: { media: { ...mediaOf(data), thumbnail }, width, height, ...(await probe(data)) } };
  } else if (kind === "audio") {
    attachment = { audio: { media: mediaOf(data), duration_ms: (await probe(data)).duration_ms } };
  } else attachment = { file: { media: mediaOf(data) } };
  // Lists show the fallback as the preview of a message without a text.
  return { ...attachment, fallback: nameOf(file) };
}

/**
 * Sends up to 30 files as one message, like `Timeline.send`: the outbox keeps copies until they are uploaded.
 * Each file becomes a picture, a video, a sound or a plain file, by its type. Resolves with the item's id.
 *
 * A picture loses its metadata, such as its place. If this platform cannot remove it, the function fails with
 * `UNSUPPORTED_PICTURE`. An MP4 or QuickTime video loses its metadata, too.
 */
export async function sendFiles(
  chat: Chat,
  id: string,
  files: ArrayLike<FileSource>,
  { text, content: rest, replyTo, expiry, asFiles }: FilesOptions = {},
): Promise<string> {
  const device = deviceOf(chat);
  const conversation = chat.timeline(id).id;
  // An input empties its list when it is reset.
  const sources = Array.from(files);
  if (!sources.length || sources.length > FILES_MAX) {
    const message = `cannot send ${sources.length} files: pass 1 to ${FILES_MAX}`;
    const metadata = { limit: "attachments_max", max: String(FILES_MAX) };
    throw new CarillonError(
      "invalid_argument",
      message,
      sources.length ? "TOO_LARGE" : "INVALID_CONTENT",
      metadata,
    );
  }

  // Reading files takes time. `inOrder` keeps a text that is sent later from overtaking them.
  return device.inOrder(conversation, async () => {
    const messageId = randomId();
    const kept: FileData[] = [];
    const keyOf = (index: number) => `${messageId}.${index}`;
    // `push` returns the new length, so this is the index of `data`.
    const keep = (data: FileData) => OUTBOX_SCHEME + keyOf(kept.push(data) - 1);

    const content = { ...rest, attachments: [...(rest?.attachments ?? [])] };
    if (text) content.text = text;
    if (replyTo) content.reply_to_seq = replyTo;
    for (const file of sources) content.attachments.push(await attach(file, keep, sources.length, asFiles));

    const files = kept.map((data, index) => ({ ...describe(data), key: keyOf(index) }));
    // "durable" makes the transaction survive a power failure, too.
    await device.write(async records => {
      const send = { kind: "send", id: messageId, content, expiry, files, writtenAtMs: Date.now() } as const;
      await enqueue(records, conversation, send, device.limits.outboxEntriesMax);
      kept.forEach(({ bytes }, index) => records.putFile(keyOf(index), bytes));
    }, "durable");
    return messageId;
  });
}

/** The address of a picture for a bubble or a grid: its small version, or else the picture itself. */
export const previewOf = (content: Content, attachmentIndex: number): string | undefined => {
  const image = content.attachments?.[attachmentIndex]?.image;
  const preview = image?.preview_url;
  // A sender must not hide a foreign host behind a picture of the cluster.
  return preview && /^(media|outbox):/.test(preview) ? preview : image?.media?.url;
};

async function uploadNow(chat: Chat, data: FileData) {
  return transfer(await chat.call("CreateUpload", describe(data)), data.bytes);
}

/** Uploads a file unchanged, such as one for a scheduled message. Needs a network. */
export async function upload(chat: Chat, file: FileSource): Promise<Media> {
  const data = await readFile(file);
  return { ...describe(data), name: nameOf(file), url: await uploadNow(chat, data) };
}

/** Uploads a picture for an `avatar_url`: without metadata, and in browsers of at most 512 pixels. */
export async function uploadPicture(chat: Chat, file: FileSource): Promise<string> {
  return uploadNow(chat, await shrinkPicture(await readFile(file), AVATAR_PIXELS));
}
