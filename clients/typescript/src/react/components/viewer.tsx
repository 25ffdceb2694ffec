// The pictures of a message in full size. The first click on a picture loads this file.
import { useEffect, useRef, useState } from "react";
import { useEnvironment } from "./context.tsx";
import { Icon, IconButton, ICONS } from "./icons.tsx";
import { safeLink } from "./markup.ts";
import { Dialog } from "./overlays.tsx";
import { thumbnailOf, useConsent, type Picture } from "./pictures.tsx";

const SWIPE_PX_MIN = 50;

export interface PictureViewerProps {
  pictures: Picture[];
  /** The index of the picture to show first. */
  start: number;
  onClose(): void;
}

/** The arrow keys, the buttons and a swipe move from picture to picture. */
export function PictureViewer({ pictures, start, onClose }: PictureViewerProps) {
  const { texts } = useEnvironment();
  const [index, setIndex] = useState(start);
  const stage = useRef<HTMLDivElement>(null);
  const touchX = useRef<number>(undefined);
  const { length } = pictures;
  const step = (count: number) => setIndex(index => (index + count + length) % length);
  // In right-to-left text, the next picture is on the left.
  const stepRight = (count: number) => step(stage.current?.matches(":dir(rtl)") ? -count : count);

  useEffect(() => {
    const onKeyDown = ({ key }: KeyboardEvent) => stepRight({ ArrowRight: 1, ArrowLeft: -1 }[key] ?? 0);
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  });

  const picture = pictures[index]!;

  return (
    <Dialog title={picture.label} className="carillon-viewer" onClose={onClose}>
      <div
        ref={stage}
        className="carillon-viewer-stage"
        onTouchStart={({ touches }) =>
          (touchX.current = touches.length === 1 ? touches[0]!.clientX : undefined)
        }
        onTouchEnd={({ changedTouches }) => {
          // A gesture with two fingers has no start, and NaN fails the test. On a zoomed page, a swipe only
          // pans.
          const distance = (touchX.current ?? NaN) - changedTouches[0]!.clientX;
          if (Math.abs(distance) >= SWIPE_PX_MIN && visualViewport?.scale === 1)
            stepRight(Math.sign(distance));
        }}
      >
        <FullPicture key={index} {...picture} />
      </div>
      {length > 1 && (
        <div className="carillon-viewer-steps">
          <IconButton path={ICONS.previous} directed label={texts.previousPicture} onClick={() => step(-1)} />
          <span aria-live="polite">{texts.pictureNumber(index + 1, length)}</span>
          <IconButton path={ICONS.next} directed label={texts.nextPicture} onClick={() => step(1)} />
        </div>
      )}
    </Dialog>
  );
}

function FullPicture({ image: { media }, label }: Picture) {
  const { texts } = useEnvironment();
  // For a picture of a foreign host, `button` asks first, because that host would learn the reader's IP
  // address.
  const { url, button } = useConsent(media?.url);
  const [failedUrl, setFailedUrl] = useState<string>();
  // An unsent file has a `blob:` URL with the page's origin, where an SVG could run scripts. `safeLink`
  // rejects that scheme, so such a file gets no link.
  const href = safeLink(url);

  return (
    button || (
      <>
        <img
          src={url && url !== failedUrl ? url : thumbnailOf(media)}
          alt={label}
          referrerPolicy="no-referrer"
          onError={() => setFailedUrl(url)}
        />
        {href && (
          <a
            className="carillon-icon-button"
            href={href}
            download={media?.name ?? ""}
            target="_blank"
            rel="noreferrer"
            aria-label={texts.openOriginal}
            title={texts.openOriginal}
          >
            <Icon path={ICONS.download} />
          </a>
        )}
      </>
    )
  );
}
