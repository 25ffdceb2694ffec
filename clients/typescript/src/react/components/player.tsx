// Audio and video. A player's element lives outside of React, because its message may leave the screen.
//
// The timeline renders only the messages on the screen. When a playing message is removed, `Player` hands its
// element to the dock, a corner of the timeline, and takes it back when the message returns. A paused one
// only keeps its position. The URL of an upload is signed and expires, so `renew` replaces it.
import { createContext, useContext, useEffect, useLayoutEffect, useRef, useState } from "react";
import type { CSSProperties, ReactNode } from "react";
import type { TimelineItem } from "../../api.ts";
import type { Media } from "../../contract.ts";
import { useMediaUrl } from "../views.ts";
import { useEnvironment } from "./context.tsx";
import { useKept } from "./hooks.ts";
import { IconButton, ICONS } from "./icons.tsx";
import { shorten } from "./markup.ts";

interface Playback {
  /** The item's id, and the attachment's place in it. */
  place: string;
  itemId: string;
  media: Media | undefined;
  element: HTMLMediaElement;
}

interface Dock {
  /** Takes a playing element whose message leaves the screen. */
  put(playback: Playback): void;
  /** Gives the element back, if the dock has it. */
  take(place: string): HTMLMediaElement | undefined;
}

const DockContext = createContext<Dock | undefined>(undefined);

/** `moveBefore` also keeps the full screen. */
function move(element: HTMLElement, parent: HTMLElement & { moveBefore?(node: Node, child: null): void }) {
  if (element.isConnected && parent.isConnected && parent.moveBefore) parent.moveBefore(element, null);
  else parent.append(element);
}

/** A new `src` restarts the playback, so the newest URL waits in `data-url` until the old one fails. */
function renew(element: HTMLMediaElement, url = element.dataset.url) {
  if (!url) return;
  element.dataset.url = url;
  const { error, paused, readyState, currentTime } = element;
  // An element that has loaded nothing can take the new URL at once.
  const isUnused = paused && readyState === element.HAVE_NOTHING;
  if (url === element.getAttribute("src") || !(error || isUnused)) return;
  element.src = url;
  element.currentTime = currentTime;
  // If it fails again, the element's controls show that.
  if (!paused) element.play().catch(() => {});
}

function createElement(kind: "audio" | "video", startSeconds: number) {
  // Without a preload, a foreign host learns nothing until the user plays.
  const element = Object.assign(document.createElement(kind), { controls: true, preload: "none" });
  element.setAttribute("playsinline", "");
  element.currentTime = startSeconds;
  element.addEventListener("error", () => renew(element));
  // Only one player plays at a time.
  element.addEventListener("play", () => {
    for (const other of document.querySelectorAll<HTMLMediaElement>(".carillon-player > *")) {
      if (other !== element) other.pause();
    }
  });
  return element;
}

interface PlayerProps extends Omit<Playback, "element"> {
  kind: "audio" | "video";
  poster?: string;
  style?: CSSProperties;
  /** What to show below the player if the browser cannot play the file. */
  fallback: ReactNode;
}

export function Player({ kind, place, itemId, media, poster, style, fallback }: PlayerProps) {
  const { chat, texts } = useEnvironment();
  const url = useMediaUrl(chat, media?.url);
  const dock = useContext(DockContext);
  const box = useRef<HTMLDivElement>(null);
  const [element, setElement] = useState<HTMLMediaElement>();
  // `useKept` outlives this component, so the position is still there when the message returns.
  const [pausedSeconds = 0, setPausedSeconds] = useKept<number>(`player ${place}`);
  // The effect below must not restart when `media` changes, but its cleanup needs the newest one.
  const latest = useRef(media);
  useEffect(() => void (latest.current = media));

  useLayoutEffect(() => {
    const element = dock?.take(place) ?? createElement(kind, pausedSeconds);
    move(element, box.current!);
    setElement(element);
    return () => {
      if (dock && !element.paused) return dock.put({ place, itemId, media: latest.current, element });
      setPausedSeconds((!element.ended && element.currentTime) || undefined);
      element.remove();
    };
    // `pausedSeconds` only tells where a new element starts.
  }, [dock, kind, place, itemId, setPausedSeconds]);

  const label = shorten(media?.name || texts.attachment);

  useEffect(() => {
    if (!element) return;
    element.ariaLabel = label;
    if (poster) element.setAttribute("poster", poster);
    renew(element, url);
  }, [element, url, label, poster]);

  const [hasFailed, setFailed] = useState(false);

  useEffect(() => {
    const controller = new AbortController();
    for (const type of ["error", "loadedmetadata"]) {
      element?.addEventListener(type, () => setFailed(element.error !== null), { signal: controller.signal });
    }
    return () => controller.abort();
  }, [element]);

  return (
    <>
      <div ref={box} className="carillon-player" data-kind={kind} style={style} />
      {hasFailed && fallback}
    </>
  );
}

/** Shows a playing audio or video in a corner of the timeline while its message is not rendered. */
export function PlayerDock({ items, children }: { items: readonly TimelineItem[]; children: ReactNode }) {
  const { chat, texts } = useEnvironment();
  const box = useRef<HTMLDivElement>(null);
  const [playback, setPlayback] = useState<Playback>();

  const [dock] = useState(() => {
    // A copy of the state, because `put` and `take` may follow each other before React renders.
    let docked: Playback | undefined;
    const set = (next?: Playback) => setPlayback((docked = next));
    return {
      put(next?: Playback) {
        docked?.element.remove();
        if (next && box.current) move(next.element, box.current);
        set(next);
      },
      take(place: string) {
        if (docked?.place !== place) return;
        const { element } = docked;
        set();
        return element;
      },
    };
  });

  const url = useMediaUrl(chat, playback?.media?.url);
  useEffect(() => playback && renew(playback.element, url), [playback, url]);
  const isDeleted = items.some(({ id, kind }) => id === playback?.itemId && kind === "deleted");
  // A deleted message must stop playing. `put` without an argument empties the dock.
  useEffect(() => void (isDeleted && dock.put()), [isDeleted, dock]);

  return (
    <DockContext value={dock}>
      {children}
      <div className="carillon-dock">
        <div ref={box} className="carillon-player" />
        {playback && <IconButton path={ICONS.close} label={texts.stopPlaying} onClick={() => dock.put()} />}
      </div>
    </DockContext>
  );
}
