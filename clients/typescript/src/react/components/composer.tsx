import { useEffect, useId, useImperativeHandle, useLayoutEffect, useRef, useState } from "react";
import type { KeyboardEvent, Ref } from "react";
import type { TimelineItem } from "../../api.ts";
import type { LiveTimeline } from "../views.ts";
import { Avatar } from "./avatar.tsx";
import { useEnvironment } from "./context.tsx";
import { EmojiButton } from "./emoji.tsx";
import { FileList, isPicture } from "./files.tsx";
import { IconButton, ICONS } from "./icons.tsx";
import { suggest, useDraft, useMentionable, type Suggestion } from "./input.ts";
import { applyEdit, parseInput, summarize } from "./markup.ts";
import { isTooEarly, useSlowMode } from "./slow-mode.ts";

/** The key code of keys that an input method handles. Safari ends the composition before its Enter. */
const INPUT_METHOD_KEY_CODE = 229;
/** At three bytes a character, the text and its styles still fit in a content of 65,536 bytes. */
const TEXT_LENGTH_MAX = 16_000;

/** The sent message that the composer replies to, or edits. */
export interface ComposerTarget {
  action: "reply" | "edit";
  item: TimelineItem;
}

export interface ComposerHandle {
  /** Attaches files to the next message. */
  addFiles(files: Iterable<File>): void;
}

export interface ComposerProps {
  /** The result of `useTimeline`. */
  timeline: LiveTimeline;
  target?: ComposerTarget;
  /** Called when the user has sent or cancelled the reply or the edit. */
  onTargetEnd?: () => void;
  /** Called when the outbox has a new message. */
  onSent?: () => void;
  className?: string;
  ref?: Ref<ComposerHandle>;
}

/**
 * The field for new messages, with files, mentions, emoji and a draft. Enter sends, and Shift+Enter starts a
 * line. It converts `**bold**`, `_italic_`, `~~struck~~`, `||spoiler||` and code in backticks to styles.
 */
export function Composer(props: ComposerProps) {
  return <OpenComposer key={props.timeline.id} {...props} />;
}

function OpenComposer({ timeline, target, onTargetEnd, onSent, className = "", ref }: ComposerProps) {
  const { texts, formats } = useEnvironment();
  const field = useRef<HTMLTextAreaElement>(null);
  const chooser = useRef<HTMLInputElement>(null);
  const nextCaret = useRef<number>(undefined);
  const listId = useId();
  const [error, setError] = useState<Error>();
  const [files, setFiles] = useState<File[]>([]);
  const [draft, setDraft] = useDraft(timeline, setError);
  const [revised, setRevised] = useState<{ target: ComposerTarget; text: string }>();
  const editing = target?.action === "edit" ? target : undefined;
  const text = editing ? (revised?.target === editing ? revised.text : editing.item.text) : draft;

  const [caret, setCaret] = useState(0);
  const [active, setActive] = useState(0);
  const [dismissedText, setDismissedText] = useState<string>();
  const [picked, setPicked] = useState<Suggestion[]>([]);
  const users = useMentionable(timeline, text.includes("@"));
  const { start, suggestions } = suggest(text, caret, text === dismissedText ? [] : users);
  const suggestion = suggestions[active] ?? suggestions[0];
  const hasAttachments = editing ? editing.item.content?.attachments?.length : files.length;
  const slowSeconds = useSlowMode(timeline, setError);
  const mustWait = slowSeconds > 0 && !editing;
  const canSend = Boolean(text.trim() || hasAttachments) && !mustWait;
  /** The last text from this field, as it was typed, and the id of its item. */
  const [lastSent, setLastSent] = useState<{ id: string; text: string }>();

  // A text that came too early returns to the empty field. Else its item stays, with a button to retry.
  useEffect(() => {
    const item = timeline.items.findLast(({ id }) => id === lastSent?.id);
    if (!lastSent || !item || !isTooEarly(item)) return;
    setLastSent(undefined);
    if (draft || item.content?.reply_to_seq) return;
    setDraft(lastSent.text);
    timeline.discard(item.id).catch(setError);
  }, [timeline, lastSent, draft, setDraft]);

  function addFiles(added: Iterable<File>) {
    const copy = [...added];
    setFiles(files => [...files, ...copy]);
    field.current?.focus();
  }
  useImperativeHandle(ref, () => ({ addFiles }), []);

  useEffect(() => {
    if (!target) return;
    field.current?.focus();
    field.current?.setSelectionRange(TEXT_LENGTH_MAX, TEXT_LENGTH_MAX);
  }, [target]);

  useLayoutEffect(() => {
    const element = field.current!;
    element.style.height = "";
    if (text) element.style.height = `${element.scrollHeight}px`;
    if (nextCaret.current !== undefined) element.setSelectionRange(nextCaret.current, nextCaret.current);
    nextCaret.current = undefined;
  }, [text]);

  function change(value: string, position: number) {
    setCaret(position);
    setActive(0);
    if (editing) return setRevised({ target: editing, text: value });
    setDraft(value);
    timeline.setTyping(value !== "");
  }

  function replace(from: number, to: number, part: string) {
    nextCaret.current = from + part.length;
    change(text.slice(0, from) + part + text.slice(to), nextCaret.current);
    field.current?.focus();
  }

  function mention(user: Suggestion) {
    setPicked([user, ...picked.filter(({ id }) => id !== user.id)]);
    replace(start, caret, `@${user.name} `);
  }

  async function submit() {
    if (!canSend) return;
    const content = parseInput(text.trim(), [...picked, ...users]);
    setError(undefined);
    field.current?.focus();
    if (editing) {
      const { seq, content: before = {} } = editing.item;
      if (text !== before.text) await timeline.edit(seq!, applyEdit(before, content));
      return onTargetEnd?.();
    }
    // The field empties at once, and gets back what the outbox does not accept.
    let [unsentText, unsentFiles, replyTo] = [text, files, target?.item.seq];
    change("", 0);
    setFiles([]);
    onTargetEnd?.();
    try {
      for (const file of files) {
        // A caption has no styles, so a text with styles becomes a message of its own.
        const caption = unsentText && !content.styles?.length ? content.text : undefined;
        await (isPicture(file) ? timeline.sendImage : timeline.sendFile)(file, { text: caption, replyTo });
        [unsentText, unsentFiles, replyTo] = [caption ? "" : unsentText, unsentFiles.slice(1), undefined];
      }
      if (unsentText.trim()) setLastSent({ id: await timeline.send(content, { replyTo }), text: unsentText });
    } catch (error) {
      setDraft(typed => unsentText + (typed ?? ""));
      addFiles(unsentFiles);
      throw error;
    }
    onSent?.();
  }

  function onKeyDown(event: KeyboardEvent) {
    if (event.nativeEvent.isComposing || event.keyCode === INPUT_METHOD_KEY_CODE) return;
    const { key, shiftKey } = event;
    const step = { ArrowDown: 1, ArrowUp: suggestions.length - 1 }[key];
    if (suggestion && step !== undefined) setActive((active + step) % suggestions.length);
    else if (suggestion && !shiftKey && (key === "Enter" || key === "Tab")) mention(suggestion);
    else if (suggestion && key === "Escape") setDismissedText(text);
    else if (target && key === "Escape") onTargetEnd?.();
    else if (key === "Enter" && !shiftKey) submit().catch(setError);
    else return;
    event.preventDefault();
  }

  return (
    <div className={`carillon carillon-composer ${className}`}>
      {error && (
        <p className="carillon-error" role="alert">
          {texts.error(error)}
        </p>
      )}
      {mustWait && (
        <p className="carillon-slow-mode" role="timer">
          {texts.slowMode(formats.countdown(slowSeconds))}
        </p>
      )}
      {target && (
        <div className="carillon-composer-line">
          <div className="carillon-reply" id={`${listId}-target`}>
            <span className="carillon-sender carillon-ellipsis">
              {editing ? texts.editing : texts.replyingTo(target.item.senderName)}
            </span>
            <bdi className="carillon-ellipsis">{summarize(target.item.content ?? {}, texts)}</bdi>
          </div>
          <IconButton path={ICONS.close} label={texts.cancel} onClick={onTargetEnd} />
        </div>
      )}
      {!editing && files.length > 0 && (
        <FileList files={files} onRemove={index => setFiles(files.filter((_, other) => other !== index))} />
      )}
      {suggestion && (
        <div className="carillon-suggestions" id={listId} role="listbox" aria-label={texts.members}>
          {suggestions.map(user => (
            <div
              key={user.id}
              id={`${listId}-${suggestions.indexOf(user)}`}
              role="option"
              aria-selected={user === suggestion}
              onMouseDown={event => event.preventDefault()}
              onClick={() => mention(user)}
            >
              <Avatar name={user.name} picture={user.picture} />
              <bdi className="carillon-ellipsis">{user.name}</bdi>
            </div>
          ))}
        </div>
      )}
      <div className="carillon-composer-line">
        <input
          ref={chooser}
          type="file"
          multiple
          hidden
          onChange={({ target: input }) => {
            addFiles(input.files ?? []);
            input.value = "";
          }}
        />
        <IconButton
          path={ICONS.attach}
          label={texts.attach}
          disabled={editing !== undefined}
          onClick={() => chooser.current?.click()}
        />
        <textarea
          ref={field}
          className="carillon-input"
          rows={1}
          dir={text ? "auto" : undefined}
          value={text}
          maxLength={TEXT_LENGTH_MAX}
          placeholder={texts.message}
          enterKeyHint="send"
          aria-label={texts.message}
          aria-describedby={target && `${listId}-target`}
          aria-autocomplete="list"
          aria-controls={suggestion && listId}
          aria-activedescendant={suggestion && `${listId}-${suggestions.indexOf(suggestion)}`}
          onChange={({ target: input }) => change(input.value, input.selectionStart)}
          onSelect={event => setCaret(event.currentTarget.selectionStart)}
          onKeyDown={onKeyDown}
          onPaste={event => {
            // Office programs copy a picture of the text beside the text.
            if (!event.clipboardData.files.length || event.clipboardData.types.includes("text/rtf")) return;
            event.preventDefault();
            addFiles(event.clipboardData.files);
          }}
        />
        <EmojiButton
          label={texts.emoji}
          onPick={emoji => replace(field.current!.selectionStart, field.current!.selectionEnd, emoji)}
        />
        <IconButton
          className="carillon-send"
          path={editing ? ICONS.sent : ICONS.send}
          label={editing ? texts.save : texts.send}
          disabled={!canSend}
          onClick={() => submit().catch(setError)}
        />
      </div>
    </div>
  );
}
