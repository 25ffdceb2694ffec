// The whole view of one conversation, with an optional thread beside it. A thread has the replies to one
// message, its root, and the root's conversation is its parent. `threadRoot(id)` is unset for other ids, and
// `parentOf(id)` returns them unchanged. A `seq` is a message's position.
import { useCallback, useEffect, useImperativeHandle, useMemo, useRef, useState } from "react";
import type { DragEvent, ReactNode, Ref, RefObject } from "react";
import type { TimelineItem } from "../../api.ts";
import { parentOf, threadId, threadRoot } from "../../ids.ts";
import { useAllows } from "../messenger.ts";
import { usePermissions } from "../permissions.ts";
import { useStatus, type LiveTimeline } from "../views.ts";
import { AnnouncementBar } from "./announcement.tsx";
import { Composer, type ComposerHandle, type ComposerTarget } from "./composer.tsx";
import { useEnvironment } from "./context.tsx";
import { useTimelineOrPreview } from "./previews.ts";
import { useRepeatedJump } from "./route.ts";
import { GroupCard, SupportRating } from "./screens.tsx";
import { ThreadBar, ThreadFrame, ThreadRoot } from "./thread.tsx";
import { TimelineView, type TimelineHandle } from "./timeline.tsx";

export interface ConversationViewProps {
  /** The conversation's id. `@bob` is the direct one with bob. A thread's id shows its parent, too. */
  id: string;
  /** Called with the next `id` when the user opens or closes a thread. Without it, the view keeps that state. */
  onSelect?: (id: string) => void;
  /** The `seq` of a message to open at, such as a search hit. A new value acts like `scrollTo` of `ref`. */
  around?: number;
  /** Renders a header above the messages. `timeline.row` has the title and the picture. */
  renderHeader?: (timeline: LiveTimeline, scrollTo: (seq?: number) => void) => ReactNode;
  /** Whether the composer takes the focus when the conversation opens. Default: true. */
  autoFocus?: boolean;
  className?: string;
  /** Its `scrollTo` jumps in the conversation or the thread that `id` names. */
  ref?: Ref<TimelineHandle>;
}

/**
 * A timeline with its composer, with replies, edits, and files by drag and drop. A thread opens in a panel
 * beside it, or in its place if the space is narrow. A public group that the user has not joined shows as a
 * preview. Fills its parent's height.
 */
export function ConversationView(props: ConversationViewProps) {
  const { chat, texts } = useEnvironment();

  // The timeline has the full id, also for a short form such as `@bob`.
  const id = useMemo(() => {
    try {
      return chat.timeline(props.id).id;
    } catch (error) {
      // The id may come from a link that another user has written.
      return error as Error;
    }
  }, [chat, props.id]);
  if (id instanceof Error)
    return (
      <p className="carillon carillon-empty" role="alert" dir={texts.dir}>
        {texts.error(id)}
      </p>
    );
  // The key is the parent, so that opening a thread keeps the parent's scroll position and composer.
  return <WithThread key={parentOf(id)} {...props} id={id} />;
}

/** Returns what is open: at first what the props name, and then what the user chooses. */
function useOpenId({ id, around }: ConversationViewProps) {
  // `id` and `around` remember the props, to notice their change.
  const [shown, setShown] = useState({ id, around, openId: id });
  // State that is set during rendering makes React render again at once, so the old thread never shows.
  if (shown.id !== id || shown.around !== around) setShown({ id, around, openId: id });
  const open = useCallback((openId: string) => setShown(now => ({ ...now, openId })), []);
  return { openId: shown.openId, open };
}

/** A conversation, and beside it the open thread, if there is one. */
function WithThread(props: ConversationViewProps) {
  const { id, around, renderHeader, autoFocus = true, className = "" } = props;
  const { chat, texts } = useEnvironment();
  const { openId, open } = useOpenId(props);
  const parentId = parentOf(openId);
  const { preview } = usePermissions(chat, parentId);
  const root = preview && !preview.allow_preview ? undefined : threadRoot(openId);
  // Joining and leaving replace the timelines, so their views start again.
  const access = preview ? "preview" : "live";
  // Decided once: if the view starts with a thread, the thread's composer gets the focus.
  const [focusesParent] = useState(autoFocus && !root);
  const element = useRef<HTMLDivElement>(null);
  const messages = useRef<TimelineHandle>(null);
  const replies = useRef<TimelineHandle>(null);
  const named = threadRoot(id) ? replies : messages;
  useImperativeHandle(props.ref, () => ({ scrollTo: async seq => named.current?.scrollTo(seq) }), [named]);

  // The ref keeps the callbacks stable, so that a new `onSelect` does not render all messages again.
  const onSelect = useRef(props.onSelect);
  useEffect(() => void (onSelect.current = props.onSelect));
  /** The element that had the focus when the user opened the thread. */
  const opener = useRef<HTMLElement>(null);
  const select = useCallback((id: string) => (onSelect.current ?? open)(id), [open]);
  const onThread = useCallback(
    ({ seq }: TimelineItem) => {
      opener.current = document.activeElement as HTMLElement;
      select(threadId(parentId, seq!));
    },
    [parentId, select],
  );
  const close = useCallback(() => {
    // A thread that the props have opened has no opener, but the focus must still return to the parent.
    opener.current ??= element.current;
    select(parentId);
  }, [parentId, select]);
  const showInParent = useCallback(
    (seq: number) => {
      messages.current?.scrollTo(seq);
      // In a narrow space the thread hides its parent, so it must close.
      if (getComputedStyle(element.current!.firstElementChild!).visibility === "hidden") close();
    },
    [close],
  );

  // When the thread closes, the focus returns to the element that has opened it.
  useEffect(() => {
    if (root || !opener.current) return;
    opener.current.focus({ preventScroll: true });
    // The opener may have left the page, as the item of a menu does.
    if (!element.current!.contains(document.activeElement))
      element.current!.querySelector<HTMLElement>("[role=log]")!.focus({ preventScroll: true });
    opener.current = null;
  }, [openId]);

  return (
    <div
      ref={element}
      className={`carillon carillon-split ${className}`}
      dir={texts.dir}
      data-thread={Boolean(root)}
    >
      <OpenConversation
        key={access}
        {...{ renderHeader, onThread, messages }}
        id={parentId}
        around={id === parentId ? around : undefined}
        autoFocus={focusesParent}
      />
      {root && (
        <ThreadFrame key={openId} autoFocus={autoFocus || Boolean(opener.current)} onClose={close}>
          <OpenConversation
            key={access}
            id={openId}
            around={id === openId ? around : undefined}
            messages={replies}
            autoFocus={autoFocus || Boolean(opener.current)}
            renderHeader={timeline => (
              <>
                <ThreadBar timeline={timeline} onClose={close} />
                <ThreadRoot {...root} jumpTo={showInParent} />
              </>
            )}
          />
        </ThreadFrame>
      )}
    </div>
  );
}

interface OpenConversationProps extends Omit<ConversationViewProps, "ref"> {
  onThread?: (item: TimelineItem) => void;
  messages: RefObject<TimelineHandle | null>;
}

/** One timeline with its header and its composer: the parent's, or the thread's. */
function OpenConversation(props: OpenConversationProps) {
  const { id, around, renderHeader, autoFocus, onThread, messages } = props;
  const { chat, texts } = useEnvironment();
  // A later `around` is a jump in the open timeline, which keeps its elements and its unsent items.
  const [opensAt] = useState(around);
  const timeline = useTimelineOrPreview(id, opensAt);
  const { preview } = timeline;
  // The cluster also denies the preview to a user whom the group has banned.
  const isClosed = preview && (!preview.allow_preview || timeline.error?.code === "not_found");
  const composer = useRef<ComposerHandle>(null);
  const [target, setTarget] = useState<ComposerTarget>();
  const allows = useAllows(chat);
  const hasMedia = useStatus(chat).features.includes("media") && allows("CreateUpload");
  const scrollTo = useCallback((seq?: number) => void messages.current?.scrollTo(seq), [messages]);
  const shownAround = useRef(around);
  useEffect(() => {
    if (around && around !== shownAround.current) scrollTo(around);
    shownAround.current = around;
  }, [around, scrollTo]);
  useRepeatedJump(id, around, scrollTo);
  const [dragging, setDragging] = useState(false);
  const onReply = useCallback((item: TimelineItem) => setTarget({ action: "reply", item }), [setTarget]);
  const onEdit = useCallback((item: TimelineItem) => setTarget({ action: "edit", item }), [setTarget]);

  // Without `preventDefault` the browser would open a dropped file, so it runs also if files are not allowed.
  function onDrag(event: DragEvent) {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    setDragging(event.type === "dragover" && hasMedia && composer.current !== null);
    if (event.type === "drop") composer.current?.addFiles(event.dataTransfer.files);
  }

  // The id of a support conversation ends with its customer, who alone can rate it.
  return (
    <div
      className="carillon-conversation"
      onDragOver={onDrag}
      onDrop={onDrag}
      onDragLeave={event =>
        setDragging(dragging && event.currentTarget.contains(event.relatedTarget as Node))
      }
    >
      {renderHeader?.(timeline, scrollTo)}
      <AnnouncementBar id={id} />
      {isClosed ? (
        <GroupCard group={preview} />
      ) : (
        <TimelineView
          ref={messages}
          timeline={timeline}
          around={opensAt}
          onReply={onReply}
          onEdit={onEdit}
          onThread={onThread}
        />
      )}
      {id.startsWith("support:") && id.endsWith(`,${chat.user}`) && <SupportRating id={id} />}
      <Composer
        ref={composer}
        timeline={timeline}
        target={target}
        autoFocus={autoFocus}
        onEdit={onEdit}
        onTargetEnd={() => setTarget(undefined)}
        onSent={() => scrollTo()}
      />
      {dragging && <div className="carillon-drop">{texts.dropFiles}</div>}
    </div>
  );
}
