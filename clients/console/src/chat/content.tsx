// What users have written: all that the chat shows of it. Nothing becomes a link, and only uploads load.
//
// Moderators and agents read hostile content here. So the page shows each part in which a sender can hide
// something, and asks no other host for a file. An upload is a file in the cluster's own store, with an
// address "media:…".
import { threadId } from "@carillon/client";
import { MarkdownText, TextView, thumbnailOf, withoutMarks } from "@carillon/client/react/components";
import { Eye, EyeOff, Paperclip } from "lucide-react";
import { createContext, use, useState, type ComponentProps, type ReactNode } from "react";
import { call, useCall } from "../api.ts";
import type { Attachment, Content, Media, Message } from "../contract/v1.ts";
import { to } from "../location.ts";
import { Action } from "../ui/action.tsx";
import { Badge, Time, UserLink } from "../ui/blocks.tsx";
import { bytes, sentence, words } from "../ui/format.ts";

/** How the page gets the URL of an upload, which is on the console's own origin. */
export interface Uploads {
  useUrl(address: string | undefined): { url?: string; hasFailed?: boolean };
  mayDelete?: boolean;
}

// There is no default: each page that shows uploads must provide this context.
export const UploadsContext = createContext<Uploads>(undefined!);

/** Reads uploads as a moderator. The audit log records `reason`. */
export const moderatorUploads = (reason: string): Uploads => ({
  mayDelete: true,
  useUrl(address) {
    const { data, error } = useCall(
      "Moderation.ReadMedia",
      // Without an address the call is disabled, so the assertion is harmless.
      { urls: [address!] },
      { reason, enabled: !!address },
    );
    return { url: data?.urls?.[0], hasFailed: !!error };
  },
});

const isUpload = (address = "") => /^media:[0-9a-f]{32}$/.test(address);

/** The message whose content is shown. */
const MessageContext = createContext<Message | undefined>(undefined);

/** A user's text, or nothing if it is empty. */
export const Written = ({
  children,
  styles,
}: {
  children?: string;
  styles?: ComponentProps<typeof TextView>["styles"];
}) =>
  children && (
    <div className="written">
      <TextView text={children} styles={styles} showMore="Show more" />
    </div>
  );

/** A message with its sender and its position. */
export function MessageView(props: { message: Message; actions?: ReactNode; children?: ReactNode }) {
  const { seq, sender_id, sent_at_ms, edited_at_ms, content, system, deletion } = props.message;
  const { conversation_id = "", annotations } = props.message;
  // A system message reports a change, such as a new member. Apart from `size`, it has one field, which is
  // named after its kind.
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
        {annotations?.thread && (
          <a href={to.conversation(threadId(conversation_id, seq!))}>
            Thread ({annotations.thread.reply_count ?? 0})
          </a>
        )}
        <div className="row">{props.actions}</div>
      </div>
      <MessageContext value={props.message}>
        {content && <ContentView content={content} />}
        {deletion && <p>Deleted ({words(deletion.reason)})</p>}
        {kind && <Written>{[sentence(words(kind)), ...describe(fields)].join(" · ")}</Written>}
        {props.children}
      </MessageContext>
    </div>
  );
}

/** Flattens nested fields into texts of the form "name: value". */
const describe = (fields: object): string[] =>
  Object.entries(fields).flatMap(([name, value]) =>
    typeof value === "object" && !Array.isArray(value)
      ? describe(value)
      : `${words(name)}: ${[value].flat().join(", ")}`,
  );

export function ContentView({ content }: { content: Content }) {
  const { attachments = [], attributes = {}, reply_to_seq } = content;
  // As the chat shows it: without the characters that mark a style.
  const { text, spans } = withoutMarks(content);
  const targets = new Set(spans.flatMap(span => span.link_url ?? []));
  // Spoilers are open. A link becomes underlined text, and its target is listed below.
  const styles = spans
    .filter(span => span.emphasis !== "EMPHASIS_SPOILER")
    .map(({ link_url, ...span }) => (link_url ? { ...span, emphasis: "EMPHASIS_UNDERLINE" as const } : span));

  return (
    <>
      {reply_to_seq && <small className="muted">In reply to seq {reply_to_seq}</small>}
      {content.markdown && content.text ? (
        <div className="written">
          <MarkdownText text={content.text} showMore="Show more" withLinks={false} />
          <Details title="Markdown source, with the targets of its links" lines={[content.text]} />
        </div>
      ) : (
        <Written styles={styles}>{text}</Written>
      )}
      <Details title="Targets of the links" lines={[...targets]} />
      {attachments.map((attachment, index) => (
        <AttachmentView key={index} attachment={attachment} />
      ))}
      {/* An application may show its attributes, and the files that they name. */}
      <Details title="Attributes" lines={Object.entries(attributes).map(entry => entry.join(": "))} />
      {Object.entries(attributes).map(([name, url]) => (
        <Upload key={name} media={{ url }} isPicture />
      ))}
    </>
  );
}

const Details = ({ title, lines }: { title: string; lines: string[] }) =>
  lines.length > 0 && (
    <div className="attachment">
      <small className="muted">{title}</small>
      <Written>{lines.join("\n")}</Written>
    </div>
  );

export function AttachmentView({ attachment: { fallback, ...one } }: { attachment: Attachment }) {
  const { image, file, audio, video, link, sticker, location, contact, forwarded, repost } = one;
  const media = (image ?? file ?? audio ?? video ?? link?.image)?.media ?? (sticker && { url: sticker.url });
  // All texts that the sender has chosen. An address on another host is one of them.
  const texts = [fallback, link?.url, link?.title, link?.description, location?.name, location?.address];
  const preview = (image ?? link?.image)?.preview_url;
  texts.push(link?.site_name, contact?.name, contact?.user_id, forwarded?.title, media?.name);
  if (!isUpload(media?.url)) texts.push(media?.url);
  if (!isUpload(preview)) texts.push(preview);

  return (
    <div className="attachment">
      <small className="row muted">
        <Paperclip />
        {sentence(Object.keys(one)[0] ?? "attachment")}
        {media?.size_bytes && `, ${bytes(media.size_bytes)}`}
        {media?.url && !isUpload(media.url) && ", on another host: not loaded"}
      </small>
      <Written>{[...new Set(texts.filter(Boolean))].join("\n")}</Written>
      {media && <Upload media={media} preview={preview} isPicture={!(file ?? audio ?? video)} />}
      {repost?.conversation_id && (
        <a href={to.message(repost.conversation_id, repost.seq)}>
          The original: seq {repost.seq} of {repost.conversation_id}
        </a>
      )}
      {repost?.original && (
        <MessageView
          message={{ conversation_id: repost.conversation_id, seq: repost.seq, ...repost.original }}
        />
      )}
      {/* The chat ignores `markdown` in a forwarded copy, so this does too. */}
      {forwarded?.messages?.map(({ sender_id, content = {}, verified }, index) => (
        <div key={index}>
          <b>{sender_id}</b> {!verified && <Badge>unverified</Badge>}
          <ContentView content={{ ...content, markdown: false }} />
        </div>
      ))}
    </div>
  );
}

/** A file with its small version and its thumbnail. The sender can put another picture into each. */
export function Upload({
  media,
  preview,
  isPicture,
}: {
  media: Media;
  preview?: string;
  isPicture: boolean;
}) {
  const { mayDelete } = use(UploadsContext);
  const urls = [...new Set([media.url ?? "", preview ?? ""])].filter(isUpload);
  const thumbnail = thumbnailOf(media);
  if (!urls.length && !thumbnail) return null;

  return (
    <div className="row">
      {urls.map(url => (
        <Version
          key={url}
          address={url}
          name={url === media.url ? "picture" : "small version"}
          isPicture={isPicture}
        />
      ))}
      {thumbnail && <Version key={thumbnail} inline={thumbnail} name="thumbnail" isPicture />}
      {mayDelete && urls.length > 0 && <DeleteFile urls={urls} hasThumbnail={!!thumbnail} />}
    </div>
  );
}

/**
 * One version of a file: an upload at `address`, or a thumbnail as the URL `inline`. A picture starts
 * blurred. Another file is not read until the person asks for it.
 */
function Version(props: { address?: string; inline?: string; name: string; isPicture: boolean }) {
  const { address, inline, name, isPicture } = props;
  const { useUrl } = use(UploadsContext);
  const [[isShown, setShown], [brokenUrl, setBrokenUrl]] = [useState(false), useState<string>()];
  const { url = inline, hasFailed } = useUrl(isPicture || isShown ? address : undefined);
  const isBroken = url && url === brokenUrl;

  return (
    <div className="row">
      {hasFailed && <span className="muted">The file is not available.</span>}
      {isBroken && <span className="muted">The file is deleted, or is no picture.</span>}
      {isPicture && !isBroken && !hasFailed ? (
        <button className="picture" data-shown={isShown} onClick={() => setShown(!isShown)}>
          {url && <img src={url} alt="" onError={() => setBrokenUrl(url)} />}
          <span>
            {isShown ? <EyeOff /> : <Eye />} {isShown ? "Blur" : "Show"} the {name}
          </span>
        </button>
      ) : url && !inline ? (
        <a className="button" href={url} download>
          Download
        </a>
      ) : (
        !hasFailed &&
        !inline && (
          <button className="button" onClick={() => setShown(true)}>
            Get the file
          </button>
        )
      )}
    </div>
  );
}

function DeleteFile({ urls, hasThumbnail }: { urls: string[]; hasThumbnail: boolean }) {
  const { conversation_id, seq, sender_id } = use(MessageContext) ?? {};
  // A thumbnail is stored inside its message, so it would outlive the file.
  const message = hasThumbnail && seq ? { conversation_id, seqs: [seq] } : undefined;
  return (
    <Action
      method="Moderation.DeleteMedia"
      request={{ urls }}
      run={async (request, reason) => {
        const response = await call("Moderation.DeleteMedia", request, { reason });
        if (message) await call("Moderation.DeleteMessages", message, { reason });
        return response;
      }}
      label="Delete the file"
      title={seq ? `Delete the file in message ${seq} of ${sender_id}` : "Delete the file"}
      danger
    >
      <p>The file is deleted permanently, for all messages and profiles that have it.</p>
      {urls.length > 1 && <p>So is its small version.</p>}
      {message && (
        <p>
          This message contains a thumbnail, so the console also deletes the message. The command does not.
        </p>
      )}
    </Action>
  );
}
