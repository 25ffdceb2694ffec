// The buttons beside the field for new messages. An app can replace them with the part `ComposerButtons`, and
// can render `DefaultComposerButtons` in its part to add its own.
import type { ReactNode } from "react";
import { useEnvironment } from "./context.tsx";
import { EmojiButton } from "./emoji.tsx";
import { ICONS } from "./icons.tsx";
import { MenuButton, type MenuItem } from "./overlays.tsx";

/** A function is unset while the user cannot use it. */
export interface ComposerButtonsProps {
  /** The conversation's full id. */
  conversationId: string;
  /** Puts a text at the caret. */
  insert(text: string): void;
  /** Attaches files to the next message. */
  addFiles?(files: Iterable<File>): void;
  /** These three open a dialog. */
  chooseFiles?(): void;
  schedule?(): void;
  showScheduled(): void;
}

/** A menu to attach and to schedule, which ends with `menu`, then the emoji button, then `children`. */
export function DefaultComposerButtons(
  props: ComposerButtonsProps & { children?: ReactNode; menu?: MenuItem[] },
) {
  const { insert, chooseFiles, schedule, showScheduled, children, menu = [] } = props;
  const { texts } = useEnvironment();
  const items = [
    chooseFiles && { label: texts.attach, path: ICONS.file, onSelect: chooseFiles },
    schedule && { label: texts.schedule, path: ICONS.send, onSelect: schedule },
    { label: texts.scheduledMessages, path: ICONS.clock, onSelect: showScheduled },
    ...menu,
  ].filter(item => item !== undefined);
  return (
    <>
      <MenuButton label={texts.attachOrSchedule} path={ICONS.attach} items={items} />
      <EmojiButton label={texts.emoji} onPick={insert} />
      {children}
    </>
  );
}
