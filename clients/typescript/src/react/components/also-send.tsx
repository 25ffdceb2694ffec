// "Also send to…" in the composer of a thread. It sends a copy of the reply to the thread's parent, as a reply to
// the root. The cluster knows no relation between the two messages.
import { useState } from "react";
import type { Content } from "../../contract.ts";
import { threadRoot } from "../../ids.ts";
import { useConversation } from "../messenger.ts";
import { usePermissions } from "../permissions.ts";
import { useEnvironment } from "./context.tsx";

export type AlsoSend = ReturnType<typeof useAlsoSend>;

/** The state of the checkbox in the conversation `id`. `root` is set while the next message gets a copy. */
export function useAlsoSend(id: string, isEditing: boolean) {
  const { chat } = useEnvironment();
  const [isChecked, setChecked] = useState(false);
  // The copy of a comment on a post would be a new post.
  const root = threadRoot(id)?.conversation.startsWith("posts:") ? undefined : threadRoot(id);
  const may = usePermissions(chat, root?.conversation);
  const parent = useConversation(chat, root?.conversation).value;
  // Slow mode could accept the reply and reject its copy.
  const isSlow = Boolean(parent?.slow_mode_s) && !may.skipSlowMode;
  const isOffered = may.known && may.send && !isSlow && !isEditing;
  return { isOffered, name: parent?.name, root: isOffered && isChecked ? root : undefined, setChecked };
}

/** Only the copy mentions users, so that each gets one mention, and `@all` reaches the whole group. */
export const withoutMentions = (content: Content): Content => ({
  ...content,
  mentioned_user_ids: undefined,
  mentions_all: undefined,
});

export function AlsoSendCheckbox({
  isOffered,
  name,
  root,
  setChecked,
  onEnter,
}: AlsoSend & { onEnter(): void }) {
  const { texts } = useEnvironment();
  if (!isOffered) return null;
  return (
    <label className="carillon-option carillon-also-send">
      <input
        onKeyDown={({ key }) => key === "Enter" && onEnter()}
        type="checkbox"
        checked={Boolean(root)}
        onChange={event => setChecked(event.target.checked)}
      />
      <span className="carillon-ellipsis">{name ? texts.alsoSendTo(name) : texts.alsoSend}</span>
    </label>
  );
}
