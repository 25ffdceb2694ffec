// What users have written, as plain text. Nothing in it becomes a link, and only uploads load.
import { Eye, EyeOff, Paperclip } from "lucide-react";
import { createContext, use, useState, type ReactNode } from "react";
import { useCall } from "../api.ts";
import type { Attachment, Content, Media, Message } from "../contract/v1.ts";
import { Action } from "../ui/action.tsx";
import { Badge, Time, UserLink } from "../ui/blocks.tsx";
import { bytes, sentence, words } from "../ui/format.ts";

/** How the page gets the URL of an upload, which is on the console's own origin. */
export interface Uploads {
  useUrl(address: string | undefined): { url?: string; hasFailed?: boolean };
  mayDelete?: boolean;
}
export const UploadsContext = createContext<Uploads>(undefined!);

/** Reads uploads as a moderator. The audit log records `reason`. */
export const moderatorUploads = (reason: string): Uploads => ({
  mayDelete: true,
  useUrl(address) {
    const { data, error } = useCall(
      "Moderation.ReadMedia",
      { urls: [address!] },
      { reason, enabled: !!address },
    );
    return { url: data?.urls?.[0], hasFailed: !!error };
  },
});

const isUpload = (address = "") => /^media:[0-9a-f]{32}$/.test(address);

export const Written = ({ children }: { children?: string }) =>
  children && (
    <p className="written" dir="auto">
      {children}
    </p>
  );

/** A message with its sender and its position. */
export function MessageView(props: { message: Message; actions?: ReactNode; children?: ReactNode }) {
  const { seq, sender_id, sent_at_ms, edited_at_ms, content, system, deletion } = props.message;
  const { size: _, ...change } = system ?? {};
  const [kind, details] = Object.entries(change)[0] ?? [];
  // The names of a system message's fields say enough, and a new kind needs no code here.
  const { actor_id: __, ...fields } = (details ?? {}) as Record<string, unknown>;
  return (
    <div className="entry" data-system={!content}>
      <div className="row">
        <b>{sender_id ? <UserLink id={sender_id} /> : "The cluster"}</b>
        <small className="muted">
          seq {seq} · <Time ms={sent_at_ms} />
        </small>
        {edited_at_ms && <Badge>edited</Badge>}
        <div className="row">{props.actions}</div>
      </div>
      {content && <ContentView content={content} />}
      {deletion && <p>Deleted ({words(deletion.reason)})</p>}
      {kind && <Written>{[sentence(words(kind)), ...describe(fields)].join(" · ")}</Written>}
      {props.children}
    </div>
  );
}

const describe = (fields: object): string[] =>
  Object.entries(fields).flatMap(([name, value]) =>
    typeof value === "object" && !Array.isArray(value)
      ? describe(value)
      : `${words(name)}: ${[value].flat().join(", ")}`,
  );

export function ContentView({ content: { text, attachments = [], reply_to_seq } }: { content: Content }) {
  return (
    <>
      {reply_to_seq && <small className="muted">In reply to seq {reply_to_seq}</small>}
      <Written>{text}</Written>
      {attachments.map((attachment, index) => (
        <AttachmentView key={index} attachment={attachment} />
      ))}
    </>
  );
}

export function AttachmentView({ attachment: { fallback, ...one } }: { attachment: Attachment }) {
  const { image, file, audio, video, link, sticker, location, contact, forwarded } = one;
  const media = (image ?? file ?? audio ?? video ?? link?.image)?.media ?? (sticker && { url: sticker.url });
  const texts = [fallback, link?.url, link?.title, link?.description, location?.name, location?.address];
  texts.push(contact?.name, contact?.user_id, forwarded?.title, media?.name);
  if (!isUpload(media?.url)) texts.push(media?.url);
  return (
    <div className="attachment">
      <small className="row muted">
        <Paperclip />
        {sentence(Object.keys(one)[0] ?? "attachment")}
        {media?.size_bytes && `, ${bytes(media.size_bytes)}`}
        {media?.url && !isUpload(media.url) && ", on another host: not loaded"}
      </small>
      <Written>{[...new Set(texts.filter(Boolean))].join("\n")}</Written>
      {media && <Upload media={media} isPicture={!(file ?? audio ?? video)} />}
      {forwarded?.messages?.map(({ sender_id, content = {} }, index) => (
        <div key={index}>
          <b>{sender_id}</b>
          <ContentView content={content} />
        </div>
      ))}
    </div>
  );
}

export function Upload({ media, isPicture }: { media: Media; isPicture: boolean }) {
  return isUpload(media.url) && <OpenUpload key={media.url} address={media.url!} isPicture={isPicture} />;
}

/** A picture starts blurred. Another file is not read until the person asks for it. */
function OpenUpload({ address, isPicture }: { address: string; isPicture: boolean }) {
  const { useUrl, mayDelete } = use(UploadsContext);
  const [[isShown, setShown], [brokenUrl, setBrokenUrl]] = [useState(false), useState<string>()];
  const { url, hasFailed } = useUrl(isPicture || isShown ? address : undefined);
  const isBroken = url && url === brokenUrl;
  return (
    <div className="row">
      {hasFailed && <span className="muted">The file is not available.</span>}
      {isBroken && <span className="muted">The file is deleted, or is no picture.</span>}
      {isPicture && !isBroken && !hasFailed ? (
        <button className="picture" data-shown={isShown} onClick={() => setShown(!isShown)}>
          {url && <img src={url} alt="" onError={() => setBrokenUrl(url)} />}
          <span>
            {isShown ? <EyeOff /> : <Eye />} {isShown ? "Blur" : "Show"} the picture
          </span>
        </button>
      ) : url ? (
        <a className="button" href={url} download>
          Download
        </a>
      ) : (
        !hasFailed && (
          <button className="button" onClick={() => setShown(true)}>
            Get the file
          </button>
        )
      )}
      {mayDelete && (
        <Action
          method="Moderation.DeleteMedia"
          request={{ urls: [address] }}
          label="Delete the file"
          title="Delete the file"
          danger
        >
          <p>The file is deleted permanently, for all messages and profiles that have it.</p>
        </Action>
      )}
    </div>
  );
}
