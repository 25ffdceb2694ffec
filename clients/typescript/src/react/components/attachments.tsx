// Shows the content of a message: its attachments and its text. Forwarded messages and reposts contain
// further contents, so `ContentView` is recursive. Senders choose all of this data, so links pass `safeLink`,
// and labels pass `shorten`. An attachment's fallback is its text for clients that cannot show it.
//
// The recursion ends because the cluster allows 3 levels of forwards, and `RepostView` cuts nested reposts.
import { createContext, useContext, useState, type ReactNode } from "react";
import type { TimelineItem } from "../../api.ts";
import type { Attachment, Content, ForwardedMessage, Media, Repost } from "../../contract.ts";
import { previewOf } from "../../messenger/index.ts";
import { useOriginal } from "../messenger.ts";
import { useMediaUrl } from "../views.ts";
import { useEnvironment } from "./context.tsx";
import { Icon, ICONS } from "./icons.tsx";
import { hostOf, safeLink, shorten } from "./markup.ts";
import { useUserNames } from "./names.ts";
import { deferred } from "./overlays.tsx";
import { boxOf, PictureGrid, thumbnailOf, type Picture } from "./pictures.tsx";
import { Player } from "./player.tsx";
import { StyledText } from "./text.tsx";

/** Further forwarded messages wait for a click, because each may hold 100 more. */
const FORWARDED_SHOWN_MAX = 3;

const PictureViewer = deferred(() => import("./viewer.tsx").then(module => module.PictureViewer));
type Viewed = { pictures: Picture[]; start: number };
const ViewerContext = createContext<((viewed: Viewed) => void) | undefined>(undefined);

/** Shows the viewer for the pictures inside of it. The viewer stays when its message leaves the screen. */
export function ViewerHost({ children }: { children: ReactNode }) {
  const [viewed, setViewed] = useState<Viewed>();
  // The outermost host shows the viewer. In a timeline that is the one around all messages.
  if (useContext(ViewerContext)) return children;
  return (
    <>
      <ViewerContext value={setViewed}>{children}</ViewerContext>
      {viewed && <PictureViewer {...viewed} onClose={() => setViewed(undefined)} />}
    </>
  );
}

interface ContentProps {
  item: TimelineItem;
  content: Content;
  /** Tells this content from the others of the conversation. A player keeps its state under this key. */
  place: string;
}

/** The attachments of a content in their order, and its text. Pictures that follow each other form a grid. */
export function ContentView({ item, content, place }: ContentProps) {
  const { renderAttachment, texts } = useEnvironment();
  const view = useContext(ViewerContext);
  const groups: (Picture[] | { node: ReactNode })[] = [];
  for (const [index, attachment] of (content.attachments ?? []).entries()) {
    // The app's own rendering. Only `undefined` selects the standard one, so `null` hides the attachment.
    const custom = renderAttachment?.(attachment, item);
    const { image, fallback } = attachment;
    if (image && custom === undefined) {
      const label = shorten(fallback || image.media?.name || texts.picture);
      const picture = { image, label, preview: previewOf(content, index) };
      const last = groups.at(-1);
      if (Array.isArray(last)) last.push(picture);
      else groups.push([picture]);
    } else {
      const standard = <AttachmentView attachment={attachment} item={item} place={`${place} ${index}`} />;
      groups.push({ node: custom === undefined ? standard : custom });
    }
  }

  return (
    <>
      {groups.map((group, index) => (
        <div key={index} className="carillon-attachment">
          {Array.isArray(group) ? (
            <PictureGrid pictures={group} onShow={start => view?.({ pictures: group, start })} />
          ) : (
            group.node
          )}
        </div>
      ))}
      {content.text && <StyledText content={content} />}
    </>
  );
}

/** One attachment that is no picture. A kind without a presentation of its own shows its fallback text. */
function AttachmentView({
  attachment,
  item,
  place,
}: Omit<ContentProps, "content"> & { attachment: Attachment }) {
  const { texts } = useEnvironment();
  const { file, audio, video, link, location, forwarded, repost, fallback } = attachment;
  const media = (audio ?? video)?.media;
  const playback = { place, itemId: item.id, media, fallback: <Download media={media} /> };
  if (file) return <Download media={file.media} />;
  if (audio) return <Player kind="audio" {...playback} />;
  if (video)
    return <Player kind="video" {...playback} poster={thumbnailOf(video.media)} style={boxOf(video)} />;
  if (link) {
    const url = safeLink(link.url);
    return (
      <Card
        url={url}
        title={link.title || fallback}
        detail={link.description}
        host={url && (hostOf(url) || url)}
      />
    );
  }
  if (location)
    return <Card title={location.name || fallback} detail={location.address} path={ICONS.place} />;
  if (forwarded) return <ForwardedView {...forwarded} item={item} place={place} />;
  if (repost) return <RepostView repost={repost} item={item} place={place} />;
  return <Card title={fallback || texts.attachment} />;
}

function ForwardedView(
  props: Omit<ContentProps, "content"> & { title?: string; messages?: ForwardedMessage[] },
) {
  const { title, messages = [], item, place } = props;
  const { chat, texts } = useEnvironment();
  const [expanded, setExpanded] = useState(false);
  const shown = expanded ? messages : messages.slice(0, FORWARDED_SHOWN_MAX);
  // Any user can write a copy. So it is marked unless the cluster has verified it, and its Markdown stays
  // text.
  const senderIds = shown.map(message => message.sender_id ?? "");
  const names = useUserNames(chat, senderIds.filter(Boolean));

  return (
    <div className="carillon-forwarded">
      <small>
        <Icon path={ICONS.forward} directed />
        <bdi className="carillon-ellipsis">{title || texts.forwarded}</bdi>
      </small>
      {shown.map(({ sender_id, content = {}, verified, source }, index) => (
        <div key={index} className="carillon-bubble-content">
          <bdi className="carillon-sender carillon-ellipsis">
            {sender_id && names[senderIds.filter(Boolean).indexOf(sender_id)]}
          </bdi>
          {/* Only this user's own copy has a source, until that of the cluster replaces it. */}
          {!verified && !source && <small className="carillon-unverified">{texts.unverified}</small>}
          <ContentView item={item} content={{ ...content, markdown: false }} place={`${place} ${index}`} />
        </div>
      ))}
      {shown.length < messages.length && (
        <button type="button" className="carillon-link-button" onClick={() => setExpanded(true)}>
          {texts.showMore}
        </button>
      )}
    </div>
  );
}

/** The original as it is now, with its author. A repost inside of it shows only its fallback text. */
function RepostView({ repost, item, place }: Omit<ContentProps, "content"> & { repost: Repost }) {
  const { chat, texts } = useEnvironment();
  // A feed's repost comes with its original. A timeline's does not, because the store keeps no copy of it.
  const fetched = useOriginal(chat, repost.original ? undefined : repost.conversation_id, repost.seq);
  const { content, sender_id: author } = repost.original ?? fetched.value ?? {};
  const [name] = useUserNames(chat, content && author ? [author] : []);
  const attachments = content?.attachments?.map(one => (one.repost ? { fallback: one.fallback } : one));
  const absent = fetched.loading
    ? texts.loading
    : fetched.error?.isTransient
      ? texts.notLoaded
      : texts.noOriginal;

  return (
    <div className="carillon-forwarded">
      <small>
        <Icon path={ICONS.repost} directed />
        {texts.reposted}
      </small>
      {content ? (
        <div className="carillon-bubble-content">
          <bdi className="carillon-sender carillon-ellipsis">{name}</bdi>
          <ContentView item={item} content={{ ...content, attachments }} place={place} />
        </div>
      ) : (
        <span className="carillon-deleted">{absent}</span>
      )}
    </div>
  );
}

function Download({ media }: { media: Media | undefined }) {
  const { chat, texts, formats } = useEnvironment();
  const url = safeLink(useMediaUrl(chat, media?.url));
  const size = media?.size_bytes ? formats.size(media.size_bytes) : undefined;
  // The address of an upload has no host.
  const host = hostOf(safeLink(media?.url) ?? "");
  return <Card url={url} title={media?.name || texts.file} detail={size} host={host} path={ICONS.file} />;
}

/** The sender chooses the title, so a card that leads to another site shows its `host`. */
function Card({
  url,
  title = "",
  detail = "",
  host,
  path,
}: Partial<Record<"url" | "title" | "detail" | "host" | "path", string>>) {
  return (
    <a className="carillon-card" href={url} title={url && shorten(title)} target="_blank" rel="noreferrer">
      {path && <Icon path={path} />}
      <span dir="auto">
        <b>{shorten(title)}</b>
        <small>{shorten(detail)}</small>
        {host && (
          <small>
            <bdi dir="ltr">{host}</bdi>
          </small>
        )}
      </span>
    </a>
  );
}
