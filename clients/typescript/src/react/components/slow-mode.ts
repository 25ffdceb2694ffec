// The composer's countdown after slow mode has rejected a message.
//
// Slow mode is a group's rule that ordinary members wait between two messages. The client does not predict
// it: the cluster's rejection names the end of the wait. The wait is kept in state, because the rejected item
// may leave the timeline when its text returns to the field.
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
  // `rulesSeq` is the position of the last change of rules or roles. A rejection before it no longer counts.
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
    // It fires when the shown second changes.
    const timer = setTimeout(tick, leftMs % SECOND_MS || SECOND_MS);
    return () => clearTimeout(timer);
  }, [leftMs]);
  return Math.ceil(leftMs / SECOND_MS);
}
