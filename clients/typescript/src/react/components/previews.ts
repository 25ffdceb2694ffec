// Chooses the timeline that a view shows: the live one, or the preview of a public group that the user has not
// joined.
import { useMemo } from "react";
import type { Chat } from "../../api.ts";
import { usePermissions } from "../permissions.ts";
import { useTimeline, type LiveTimeline } from "../views.ts";
import { useChat } from "./context.tsx";
import { library, useLibrary } from "./hooks.ts";

const PREVIEW = library(() => import("../../messenger/preview.ts"));

/** Like `useTimeline`, but for a public group that the user has not joined it returns the preview. */
export function useTimelineOrPreview(id: string, around: number | undefined): LiveTimeline {
  const chat = useChat();
  const { known, preview } = usePermissions(chat, id);
  const isReadable = Boolean(preview?.allow_preview);
  const code = useLibrary(PREVIEW, isReadable);
  const source = useMemo(
    (): Chat =>
      isReadable && code ? { ...chat, timeline: (id, options) => code.openPreview(chat, id, options) } : chat,
    [chat, isReadable, code],
  );
  const timeline = useTimeline(source, id, { around });

  return useMemo(() => {
    // "Not found" is no error until the cluster has told whether the group is public.
    const isUndecided = known ? isReadable && !code : timeline.error?.code === "not_found";
    const shown = isUndecided ? { ...timeline, items: [], loading: true, error: undefined } : timeline;
    return preview ? { ...shown, row: undefined, preview } : shown;
  }, [timeline, known, preview, isReadable, code]);
}
