// The panel of a thread: its frame, and what it shows above the replies.
//
// A thread is a conversation with the replies to one message, its root. The root belongs to another
// conversation, the parent. A user who follows a thread is its member, and has it in the conversation list.
// A guest has it there, too, but gets only the replies that mention them.
import { useEffect, useLayoutEffect, useRef, useState, type ReactNode } from "react";
import { joinConversation, leaveConversation } from "../../messenger/index.ts";
import { usePermissions } from "../permissions.ts";
import type { LiveTimeline } from "../views.ts";
import { useCommands } from "./actions.tsx";
import { useEnvironment } from "./context.tsx";
import { useEscape } from "./hooks.ts";
import { IconButton, ICONS } from "./icons.tsx";
import { Item } from "./message.tsx";
import { useTimelineOrPreview } from "./previews.ts";
import { LinkButton } from "./text.tsx";

/**
 * The elements that close something of their own with Escape. The composer's field has these attributes while
 * it shows suggestions, a reply or an edit.
 */
const TAKES_ESCAPE =
  "textarea:is([aria-controls], [aria-describedby]), [aria-expanded=true], [role=menu], [role=dialog], dialog";

interface PanelProps {
  autoFocus: boolean;
  onClose(): void;
  children: ReactNode;
}

/** The frame of a thread. It takes the focus, which its composer may take in turn, and closes with Escape. */
export function ThreadFrame({ autoFocus, onClose, children }: PanelProps) {
  const { texts } = useEnvironment();
  const panel = useRef<HTMLElement>(null);
  useLayoutEffect(() => void (autoFocus && panel.current!.focus({ preventScroll: true })), []);
  // Escape closes the panel only if the focus is in it, and no element in it needs the key. A dialog around
  // the whole panel does not count.
  useEscape(focused => {
    const isInside = (node: Node | null) => panel.current?.contains(node);
    if (focused instanceof Element && isInside(focused) && !isInside(focused.closest(TAKES_ESCAPE)))
      return onClose;
  });
  return (
    <section ref={panel} className="carillon-thread" aria-label={texts.thread} tabIndex={-1}>
      {children}
    </section>
  );
}

/** The title, and the buttons to follow and to close. */
export function ThreadBar({
  timeline: { id, row, items },
  onClose,
}: {
  timeline: LiveTimeline;
  onClose(): void;
}) {
  const { chat, texts } = useEnvironment();
  const may = usePermissions(chat, id);
  const [error, setError] = useState<Error>();
  const [hasJoined, setJoined] = useState(false);
  // `row` is the thread's entry in the user's list. Leaving only hides it.
  const { state, root, last_message } = row?.summary ?? {};
  const isListed = row && !state?.hidden;
  // A mention in comments makes a guest, who has a row but does not follow. No call tells a guest from a
  // member, so a mentioned user who has not replied gets both buttons.
  const mayBeGuest =
    may.hasComments &&
    !hasJoined &&
    !items.some(item => item.own) &&
    [root, last_message].some(message => message?.content?.mentioned_user_ids?.includes(chat.user));
  const button = (label: string, joins: boolean) => (
    <button
      type="button"
      className="carillon-link-button"
      onClick={() =>
        (joins ? joinConversation : leaveConversation)(chat, id).then(
          () => (setError(undefined), setJoined(joins)),
          setError,
        )
      }
    >
      {label}
    </button>
  );
  return (
    <>
      <div className="carillon-thread-bar">
        <b className="carillon-ellipsis">{may.hasComments ? texts.comments : texts.thread}</b>
        {isListed && mayBeGuest && may.follow && button(texts.followThread, true)}
        {isListed
          ? may.leave && button(texts.unfollowThread, false)
          : may.follow && button(texts.followThread, true)}
        <IconButton path={ICONS.close} label={texts.closeThread} onClick={onClose} />
      </div>
      {error && (
        <p className="carillon-error" role="alert">
          {texts.error(error)}
        </p>
      )}
    </>
  );
}

/** The root, from a timeline of the parent. So it is live, has its commands, and shows without a network. */
export function ThreadRoot(props: { conversation: string; seq: number; jumpTo(seq: number): void }) {
  const { conversation, seq, jumpTo } = props;
  const { texts } = useEnvironment();
  const parent = useTimelineOrPreview(conversation, seq);
  // New messages of the parent must not push the root out of the loaded range.
  useEffect(() => parent.keep(seq), [parent.keep, seq]);
  const { source, dialog, error } = useCommands(parent, { jumpTo });
  const item = parent.items.find(one => one.seq === seq);
  return (
    <div className="carillon-thread-root" role="group" aria-label={texts.threadRoot} tabIndex={0}>
      {error && (
        <p className="carillon-error" role="alert">
          {texts.error(error)}
        </p>
      )}
      {item ? (
        <Item item={item} source={source} first withSender readCount={0} highlighted={false} />
      ) : (
        <div className="carillon-system">{parent.loading ? texts.loading : texts.unavailableMessage}</div>
      )}
      {item && <LinkButton label={texts.showInConversation} onClick={() => jumpTo(seq)} />}
      {dialog}
    </div>
  );
}
