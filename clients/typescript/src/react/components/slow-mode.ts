// The composer's countdown after slow mode has rejected a message.
import { useEffect, useState } from "react";
import type { TimelineItem } from "../../api.ts";
import { slowModeEndMs } from "../../moderation.ts";
import type { LiveTimeline } from "../views.ts";
import { useChat } from "./context.tsx";

const SECOND_MS = 1000;

export const isTooEarly = ({ delivery }: TimelineItem) =>
  delivery.state === "rejected" && delivery.reason === "SLOW_MODE";

/** Returns the seconds until the user may send again, or 0. A change of the rules or roles ends the wait. */
export function useSlowMode({ items }: LiveTimeline, onError: (error: Error) => void): number {
  const chat = useChat();
  const { seq: rulesSeq, sentAtMs: changedAtMs = 0 } =
    items.findLast(({ system }) => system?.updated ?? system?.role_changed) ?? {};
  const delivery = items.findLast(item => isTooEarly(item) && item.sentAtMs > changedAtMs)?.delivery;
  const [wait, setWait] = useState<{ endMs: number; rulesSeq: number | undefined }>();
  const [nowMs, setNowMs] = useState(0);

  // Only a new rejection starts a wait, so `rulesSeq` is no dependency.
  useEffect(() => {
    if (!delivery) return;
    slowModeEndMs(chat, delivery).then((endMs = 0) => {
      setWait({ endMs, rulesSeq });
      setNowMs(Date.now());
    }, onError);
  }, [chat, delivery, onError]);

  const leftMs = wait && wait.rulesSeq === rulesSeq ? Math.max(0, wait.endMs - nowMs) : 0;
  useEffect(() => {
    if (!leftMs) return;
    // The time must advance also if the timer is early, or no further one would start.
    const tick = () => setNowMs(before => Math.max(Date.now(), before + 1));
    const timer = setTimeout(tick, leftMs % SECOND_MS || SECOND_MS);
    return () => clearTimeout(timer);
  }, [leftMs]);
  return Math.ceil(leftMs / SECOND_MS);
}
