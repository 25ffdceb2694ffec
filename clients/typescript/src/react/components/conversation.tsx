import { useCallback, useRef, useState, type DragEvent, type ReactNode } from "react";
import type { TimelineItem } from "../../api.ts";
import { useAllows } from "../messenger.ts";
import { useStatus, useTimeline, type LiveTimeline } from "../views.ts";
import { Composer, type ComposerHandle, type ComposerTarget } from "./composer.tsx";
import { useEnvironment } from "./context.tsx";
import { SupportRating } from "./screens.tsx";
import { TimelineView, type TimelineHandle } from "./timeline.tsx";

export interface ConversationViewProps {
  /** The conversation's id. `@bob` is the direct one with bob. */
  id: string;
  /** The `seq` of a message to show and highlight, such as a search hit. */
  around?: number;
  /** Renders a header above the messages. `timeline.row` has the title and the picture. */
  renderHeader?: (timeline: LiveTimeline, scrollTo: (seq?: number) => void) => ReactNode;
  /** Whether the composer takes the focus when the conversation opens. Default: true. */
  autoFocus?: boolean;
  className?: string;
}

/** A timeline with its composer, with replies, edits, and files by drag and drop. Fills its parent's height. */
export function ConversationView(props: ConversationViewProps) {
  return <OpenConversation key={props.id} {...props} />;
}

function OpenConversation({ id, around, renderHeader, autoFocus, className = "" }: ConversationViewProps) {
  const { chat, texts } = useEnvironment();
  const timeline = useTimeline(chat, id, { around });
  const messages = useRef<TimelineHandle>(null);
  const composer = useRef<ComposerHandle>(null);
  const [target, setTarget] = useState<ComposerTarget>();
  const allows = useAllows(chat);
  const hasMedia = useStatus(chat).features.includes("media") && allows("CreateUpload");
  const scrollTo = useCallback((seq?: number) => void messages.current?.scrollTo(seq), []);
  const [dragging, setDragging] = useState(false);
  const onReply = useCallback((item: TimelineItem) => setTarget({ action: "reply", item }), [setTarget]);
  const onEdit = useCallback((item: TimelineItem) => setTarget({ action: "edit", item }), [setTarget]);

  function onDrag(event: DragEvent) {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    setDragging(event.type === "dragover" && hasMedia && composer.current !== null);
    if (event.type === "drop") composer.current?.addFiles(event.dataTransfer.files);
  }

  return (
    <div
      className={`carillon carillon-conversation ${className}`}
      dir={texts.dir}
      onDragOver={onDrag}
      onDrop={onDrag}
      onDragLeave={event =>
        setDragging(dragging && event.currentTarget.contains(event.relatedTarget as Node))
      }
    >
      {renderHeader?.(timeline, scrollTo)}
      <TimelineView ref={messages} timeline={timeline} around={around} onReply={onReply} onEdit={onEdit} />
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
