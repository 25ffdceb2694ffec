// The pictures in a message. A tile first shows the thumbnail, a tiny picture inside the message, and then
// loads the file. A picture of a foreign host loads only after a click, because that host would learn the
// reader's IP address.
//
// A host is foreign if the address is an HTTP URL, and the app does not list the host in `mediaHosts`.
import { useState, type CSSProperties } from "react";
import type { Image, Media } from "../../contract.ts";
import { useEnvironment } from "./context.tsx";
import { useKept, usePictureUrl } from "./hooks.ts";
import { Icon, ICONS } from "./icons.tsx";
import { shorten } from "./markup.ts";

/** The bounds of each side of a box. The minimum wins over the proportions of a small or narrow picture. */
const SIDE_PX_MIN = 64;
const SIDE_PX_MAX = 320;

export interface Picture {
  image: Image;
  /** The address of the small version. */
  preview: string | undefined;
  label: string;
}

/**
 * The size of a picture's or a video's box. It is final before the file loads, so that nothing moves. Without
 * a known size it has the proportions 4:3.
 */
export function boxOf({ width, height }: Pick<Image, "width" | "height">): CSSProperties {
  const [fullWidth, fullHeight] = width && height ? [width, height] : [SIDE_PX_MAX, (SIDE_PX_MAX * 3) / 4];
  const scale = Math.min(1, SIDE_PX_MAX / Math.max(fullWidth, fullHeight));
  const side = (full: number) => Math.max(SIDE_PX_MIN, Math.round(full * scale));
  return { width: side(fullWidth), aspectRatio: `${side(fullWidth)} / ${side(fullHeight)}` };
}

/** The thumbnail as a URL. The sender chooses the text, and it goes into CSS, so it must be pure Base64. */
export const thumbnailOf = (media: Media | undefined) =>
  /^[\w+/=-]+$/.test(media?.thumbnail ?? "") ? `data:image/jpeg;base64,${media!.thumbnail}` : undefined;

/** Returns a picture's URL, and for a foreign one the button that loads it instead. */
export function useConsent(address: string | undefined) {
  const { texts } = useEnvironment();
  // The consent outlives the tile, so that scrolling away and back does not ask again.
  const [allowed, allow] = useKept<string>(`picture ${address}`);
  // The state is the address and no flag, so a tile that gets another address does not inherit the consent.
  const { url, foreignHost } = usePictureUrl(address, allowed === address);
  const button = foreignHost !== undefined && (
    <button type="button" className="carillon-consent" onClick={() => allow(address)}>
      <Icon path={ICONS.picture} />
      <span>{texts.loadPicture(shorten(foreignHost))}</span>
    </button>
  );
  return { url, button };
}

/** One picture in its own proportions, or several in a grid. */
export function PictureGrid({ pictures, onShow }: { pictures: Picture[]; onShow(index: number): void }) {
  return (
    <div className="carillon-pictures" data-grid={pictures.length > 1}>
      {pictures.map((picture, index) => (
        <Tile key={index} {...picture} isAlone={pictures.length === 1} onShow={() => onShow(index)} />
      ))}
    </div>
  );
}

function Tile({ image, preview, label, isAlone, onShow }: Picture & { isAlone: boolean; onShow(): void }) {
  const { url, button } = useConsent(preview);
  const [loadedUrl, setLoadedUrl] = useState<string>();
  const [failedUrl, setFailedUrl] = useState<string>();
  const thumbnail = !loadedUrl && thumbnailOf(image.media);
  const style = {
    ...(isAlone && boxOf(image)),
    backgroundImage: thumbnail ? `url("${thumbnail}")` : undefined,
  };
  // A picture that has loaded stays, also if its renewed URL fails. Signed URLs expire, so `url` changes over
  // time.
  const shown = url && url !== failedUrl ? url : loadedUrl !== failedUrl ? loadedUrl : undefined;

  return (
    <div className="carillon-picture" style={style}>
      {button || (
        <button type="button" aria-label={label} aria-haspopup="dialog" onClick={onShow}>
          {shown ? (
            <img
              src={shown}
              alt=""
              referrerPolicy="no-referrer"
              onLoad={() => setLoadedUrl(shown)}
              onError={() => setFailedUrl(shown)}
            />
          ) : (
            !thumbnail && <Icon path={ICONS.picture} />
          )}
        </button>
      )}
    </div>
  );
}
