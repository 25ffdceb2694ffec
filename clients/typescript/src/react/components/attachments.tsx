import { useState, type ReactNode } from "react";
import type { TimelineItem } from "../../api.ts";
import type { Attachment, Image, Media } from "../../contract.ts";
import { useMediaUrl } from "../views.ts";
import { useEnvironment } from "./context.tsx";
import { Icon, ICONS } from "./icons.tsx";
import { safeLink, shorten } from "./markup.ts";

const PICTURE_SIDE_PX_MIN = 64;
const PICTURE_SIDE_PX_MAX = 320;

/** One attachment. A kind without a presentation of its own shows its fallback text. */
export function AttachmentView({ attachment, item }: { attachment: Attachment; item: TimelineItem }) {
  const { renderAttachment, texts } = useEnvironment();
  const { image, file, audio, video, link, fallback } = attachment;
  const standard = () => {
    if (image)
      return <Picture image={image} label={shorten(fallback || image.media?.name || texts.picture)} />;
    if (file) return <Download media={file.media} />;
    if (audio) return <Player key={audio.media?.url} element="audio" media={audio.media} />;
    if (video) return <Player key={video.media?.url} element="video" media={video.media} />;
    if (link)
      return <Card url={safeLink(link.url)} title={link.title || fallback} detail={link.description} />;
    return <Card title={fallback || texts.attachment} />;
  };
  const custom = renderAttachment?.(attachment, item);
  return <div className="carillon-attachment">{custom === undefined ? standard() : custom}</div>;
}

/** The box has its final size before the picture loads, so that the timeline does not move. */
function Picture({ image: { media, width, height }, label }: { image: Image; label: string }) {
  const url = useMediaUrl(useEnvironment().chat, media?.url);
  const [loadedUrl, setLoadedUrl] = useState<string>();
  const [failedUrl, setFailedUrl] = useState<string>();
  const [fullWidth, fullHeight] =
    width && height ? [width, height] : [PICTURE_SIDE_PX_MAX, PICTURE_SIDE_PX_MAX];
  const scale = Math.min(1, PICTURE_SIDE_PX_MAX / Math.max(fullWidth, fullHeight));
  const side = (full: number) => Math.max(PICTURE_SIDE_PX_MIN, Math.round(full * scale));
  const thumbnail = !loadedUrl && /^[\w+/=-]+$/.test(media?.thumbnail ?? "") && media?.thumbnail;
  const style = {
    width: side(fullWidth),
    aspectRatio: `${side(fullWidth)} / ${side(fullHeight)}`,
    backgroundImage: thumbnail ? `url("data:image/jpeg;base64,${thumbnail}")` : undefined,
  };
  if (!url || url === failedUrl) {
    return <span className="carillon-picture" style={style} role="img" aria-label={label} />;
  }
  // A local file has the page's origin, so an SVG must not open as a page.
  const href = safeLink(url);
  return (
    <a className="carillon-picture" style={style} href={href} target="_blank" rel="noreferrer">
      <img src={url} alt={label} onLoad={() => setLoadedUrl(url)} onError={() => setFailedUrl(url)} />
    </a>
  );
}

function Download({ media }: { media: Media | undefined }) {
  const { chat, texts, formats } = useEnvironment();
  const url = safeLink(useMediaUrl(chat, media?.url));
  const size = media?.size_bytes ? formats.size(media.size_bytes) : undefined;
  return <Card url={url} title={media?.name || texts.file} detail={size} icon={<Icon path={ICONS.file} />} />;
}

/** A new `src` restarts the playback, so a renewed URL waits until the playback ends or fails. */
function Player({ element: Element, media }: { element: "audio" | "video"; media: Media | undefined }) {
  const url = useMediaUrl(useEnvironment().chat, media?.url);
  const [playedUrl, setPlayedUrl] = useState<string>();
  const release = () => setPlayedUrl(undefined);
  return (
    <Element
      src={playedUrl ?? url}
      controls
      preload="none"
      aria-label={media?.name}
      onPlay={() => setPlayedUrl(playedUrl ?? url)}
      onEnded={release}
      onError={release}
    />
  );
}

function Card({
  url,
  title = "",
  detail = "",
  icon,
}: {
  url?: string;
  title?: string;
  detail?: string;
  icon?: ReactNode;
}) {
  return (
    <a className="carillon-card" href={url} title={url && shorten(title)} target="_blank" rel="noreferrer">
      {icon}
      <span dir="auto">
        <b>{shorten(title)}</b>
        <small>{shorten(detail)}</small>
      </span>
    </a>
  );
}
