import { useLayoutEffect, useMemo, useRef } from "react";
import { threadRoot } from "../../ids.ts";
import { Context, useEnvironment } from "../components/context.tsx";
import { ConversationView } from "../components/conversation.tsx";

/** Below this width the panel covers the feed, so the keyboard must not leave the panel. */
const WIDE = "(width >= 64rem)";

export interface CommentsPanelProps {
  /** The id of the post's thread. */
  id: string;
  /** Called when the user closes the panel. Stop rendering it then. */
  onClose(): void;
  className?: string;
}

/** A post with its comments and their composer, at the side of the window. On a phone it fills the window. */
export const CommentsPanel = (props: CommentsPanelProps) => <OpenPanel key={props.id} {...props} />;

function OpenPanel({ id, onClose, className = "" }: CommentsPanelProps) {
  const environment = useEnvironment();
  const { texts } = environment;
  const flat = useMemo(() => ({ ...environment, layout: "flat" as const }), [environment]);
  const panel = useRef<HTMLDialogElement>(null);

  // `close` returns the focus to the button that has opened the panel.
  useLayoutEffect(() => {
    const dialog = panel.current!;
    if (matchMedia(WIDE).matches) dialog.show();
    else dialog.showModal();
    return () => dialog.close();
  }, []);

  // In this narrow space the view shows only the thread. It selects the parent when the user closes the thread.
  return (
    <dialog
      ref={panel}
      className={`carillon carillon-comments ${className}`}
      dir={texts.dir}
      aria-label={texts.comments}
      onCancel={onClose}
    >
      <Context value={flat}>
        <ConversationView id={id} onSelect={selected => threadRoot(selected) || onClose()} />
      </Context>
    </dialog>
  );
}
