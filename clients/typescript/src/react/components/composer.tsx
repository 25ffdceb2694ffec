// The field in which a user writes, replies and edits. `useEditor` joins small hooks, one for each concern,
// and the components only render its result. Terms:
// - The draft is the unsent text with the message that it replies to. It is stored, and shared with other
//   devices.
// - The target is the message that the user replies to or edits. The parent component chooses it.
// - The outbox is the device's queue of unsent messages. A send succeeds when it is there, also offline.
// - Slow mode is a group's rule that members wait between messages. The cluster rejects an early one later.
import { useEffect, useId, useImperativeHandle, useLayoutEffect, useRef, useState } from "react";
import type { KeyboardEvent, Ref, RefObject } from "react";
import type { TimelineItem } from "../../api.ts";
import type { Content } from "../../contract.ts";
import { FILES_MAX, scheduleMessage, sendFiles, type Permissions } from "../../messenger/index.ts";
import type { EditDraft } from "../../store/edit-drafts.ts";
import { useAllows, usePermissions } from "../index.ts";
import { useStatus, type LiveTimeline } from "../views.ts";
import { AlsoSendCheckbox, useAlsoSend, withoutMentions } from "./also-send.tsx";
import { DefaultComposerButtons } from "./composer-buttons.tsx";
import { Denial, FileList, SuggestionList, TargetQuote } from "./composer-panels.tsx";
import { useEnvironment } from "./context.tsx";
import { useEdit } from "./editing.ts";
import { useHasGroupLinks } from "./group-links.ts";
import { isTouchScreen, useEscape, useKept, useLibrary } from "./hooks.ts";
import { IconButton, ICONS } from "./icons.tsx";
import {
  EVERYONE,
  hasMarks,
  isCopiedText,
  MARKDOWN,
  prepare,
  sendersOf,
  useDraft,
  useSuggestionNames,
  useSuggestions,
  type Suggestion,
} from "./input.ts";
import { applyEdit } from "./markup.ts";
import { ScheduledDialog, ScheduleDialog } from "./screens.tsx";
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
  /** Called with the user's last message when the user presses Up in the empty field. */
  onEdit?: (item: TimelineItem) => void;
  /** Called when the user has sent or cancelled the reply or the edit. */
  onTargetEnd?: () => void;
  /** Called when the outbox has a new message. */
  onSent?: () => void;
  /** Takes the focus when it appears, but not from another field or on a touch screen. Default: true. */
  autoFocus?: boolean;
  className?: string;
  /** It is null while the user may not write. */
  ref?: Ref<ComposerHandle>;
}

/**
 * The field for new messages, with files, mentions, emoji and a draft. It sends a text exactly as it is typed.
 * A user who may not write gets the reason instead, or the buttons of an invitation.
 */
export function Composer(props: ComposerProps) {
  const { chat, texts } = useEnvironment();
  const { timeline, className = "" } = props;
  const permissions = usePermissions(chat, timeline.id);
  // The key discards the editor's state when the conversation changes.
  return (
    <div key={timeline.id} className={`carillon carillon-composer ${className}`} dir={texts.dir}>
      {permissions.send ? (
        <Editor {...props} permissions={permissions} />
      ) : (
        <Denial id={timeline.id} {...permissions} />
      )}
    </div>
  );
}

type EditorProps = ComposerProps & { permissions: Permissions };
type FieldRef = RefObject<HTMLTextAreaElement | null>;

/** The composer of a user who may write. */
function Editor(props: EditorProps) {
  const { timeline } = props;
  const { id } = timeline;
  const { texts, parts } = useEnvironment();
  const { ComposerButtons = DefaultComposerButtons } = parts;
  const [dialog, setDialog] = useState<"schedule" | "scheduled">();
  const editor = useEditor(props);
  const { field, chooser, addFiles, replace, submit, schedule } = editor;
  const { canAttach, canSend, canSchedule } = editor.limits;
  const { editing } = editor.message;

  return (
    <>
      <Panels timeline={timeline} editor={editor} />
      <div className="carillon-composer-line">
        <input
          ref={chooser}
          type="file"
          multiple
          hidden
          onChange={({ target: input }) => {
            addFiles(input.files ?? []);
            // Otherwise choosing the same file again would cause no event.
            input.value = "";
          }}
        />
        <ComposerButtons
          conversationId={id}
          insert={part => replace(field.current!.selectionStart, field.current!.selectionEnd, part)}
          addFiles={canAttach ? addFiles : undefined}
          chooseFiles={canAttach ? () => chooser.current?.click() : undefined}
          schedule={canSchedule ? () => setDialog("schedule") : undefined}
          showScheduled={() => setDialog("scheduled")}
        />
        <TextField {...props} editor={editor} />
        <IconButton
          className="carillon-send"
          path={editing ? ICONS.sent : ICONS.send}
          label={editing ? texts.save : texts.send}
          disabled={!canSend}
          onClick={submit}
        />
      </div>
      <AlsoSendCheckbox {...editor.message.alsoSend} onEnter={submit} />
      {dialog === "schedule" && <ScheduleDialog onSchedule={schedule} onClose={() => setDialog(undefined)} />}
      {dialog === "scheduled" && <ScheduledDialog id={id} onClose={() => setDialog(undefined)} />}
    </>
  );
}

/** What stands above the field: errors, the quoted message, the files, and the suggestions. */
function Panels({ timeline, editor }: { timeline: LiveTimeline; editor: EditorState }) {
  const { texts } = useEnvironment();
  const { listId, mention } = editor;
  const { error, editing, targetSeq, cancelTarget, files, setFiles, asFiles, setAsFiles } = editor.message;
  const { obstacle, slowSeconds } = editor.limits;
  const { suggestion, suggestions } = editor.mentions;
  const failure = error ?? editing?.rejection;

  return (
    <>
      {failure && (
        <p className="carillon-error" role="alert">
          {texts.error(failure)}
        </p>
      )}
      {obstacle && (
        <p className="carillon-obstacle" role={slowSeconds ? "timer" : "alert"}>
          {obstacle}
        </p>
      )}
      {targetSeq && (
        <div className="carillon-composer-line">
          <div className="carillon-reply" id={`${listId}-target`}>
            <TargetQuote timeline={timeline} seq={targetSeq} isEdit={Boolean(editing)} />
          </div>
          <IconButton path={ICONS.close} label={texts.cancel} onClick={cancelTarget} />
        </div>
      )}
      {!editing && files.length > 0 && (
        <FileList files={files} onChange={setFiles} asFiles={asFiles} onAsFiles={setAsFiles} />
      )}
      {suggestion && (
        <SuggestionList id={listId} options={suggestions} active={suggestion} onPick={mention} />
      )}
    </>
  );
}

/** The text field with its keys. It also takes pasted files. */
function TextField({ timeline, permissions, onEdit, editor }: EditorProps & { editor: EditorState }) {
  const { texts } = useEnvironment();
  const { field, listId, change, mention, addFiles, submit } = editor;
  const { text, targetSeq } = editor.message;
  const { suggestion, suggestions, active, setActive, setCaret } = editor.mentions;
  const { canAttach } = editor.limits;

  function onKeyDown(event: KeyboardEvent) {
    if (event.nativeEvent.isComposing || event.keyCode === INPUT_METHOD_KEY_CODE) return;
    const { key, shiftKey, ctrlKey, metaKey, altKey } = event;
    // The step is modulo the length, so `length - 1` moves up.
    const step = { ArrowDown: 1, ArrowUp: suggestions.length - 1 }[key];
    // Up in an empty field edits the user's last message. With `hasNewer`, that one may not be loaded.
    const editsLast = key === "ArrowUp" && !text && !targetSeq && !altKey && !timeline.hasNewer;
    const last = editsLast && timeline.items.findLast(({ own, kind }) => own && kind === "content");
    // Enter sends, but makes a new line with Shift or on a touch screen. With Ctrl or Cmd it always sends.
    if (suggestion && step !== undefined) setActive((active + step) % suggestions.length);
    else if (suggestion && !shiftKey && (key === "Enter" || key === "Tab")) mention(suggestion);
    else if (last && onEdit && permissions.message(last).edit) onEdit(last);
    else if (key === "Enter" && (ctrlKey || metaKey || !(shiftKey || isTouchScreen()))) submit();
    else return;
    event.preventDefault();
  }

  return (
    <textarea
      ref={field}
      className="carillon-input"
      rows={1}
      dir={text ? "auto" : undefined}
      value={text}
      placeholder={texts.message}
      aria-label={texts.message}
      aria-describedby={targetSeq ? `${listId}-target` : undefined}
      aria-autocomplete="list"
      aria-controls={suggestion && listId}
      aria-activedescendant={suggestion && `${listId}-${suggestions.indexOf(suggestion)}`}
      onChange={({ target: input }) => change(input.value, input.selectionStart)}
      onSelect={event => setCaret(event.currentTarget.selectionStart)}
      onKeyDown={onKeyDown}
      onPaste={event => {
        const { files } = event.clipboardData;
        if (!files.length || isCopiedText(event.clipboardData) || !canAttach) return;
        event.preventDefault();
        addFiles(files);
      }}
    />
  );
}

type EditorState = ReturnType<typeof useEditor>;

/** Joins the hooks below into the state and the commands of an `Editor`. */
function useEditor(props: EditorProps) {
  const { timeline, permissions, ref } = props;
  const field = useRef<HTMLTextAreaElement>(null);
  /** The hidden input that opens the browser's file chooser. */
  const chooser = useRef<HTMLInputElement>(null);
  const listId = useId();

  const message = useMessage(props);
  const mentions = useMentions(timeline, message.text, permissions);
  const limits = useLimits(timeline, message);
  const setLastSentId = useReturnOfEarlyText(timeline, message);

  function addFiles(added: Iterable<File>) {
    if (limits.canAttach) message.setFiles([...message.files, ...added]);
    field.current?.focus();
  }

  useImperativeHandle(ref, () => ({ addFiles }));
  // A `<dialog>` of the app would take the end of the file chooser for its own.
  useEffect(() => void (chooser.current!.oncancel = event => event.stopPropagation()), []);

  useFocusAndTarget(props, field, message);
  const typing = useTyping(timeline, field, message, mentions);
  const { canSend } = limits;
  const sending = useSending(props, { field, message, mentions, canSend, setLastSentId, ...typing });

  // Escape closes the suggestions first, and then ends the reply or the edit.
  useEscape(focused => {
    if (focused !== field.current) return;
    return mentions.suggestion ? mentions.dismiss : message.targetSeq ? message.cancelTarget : undefined;
  });

  return { field, chooser, listId, message, mentions, limits, addFiles, ...typing, ...sending };
}

type Message = ReturnType<typeof useMessage>;

/** What the user composes. An edit of a sent message hides the draft and its files until the edit ends. */
function useMessage({ timeline, target, onTargetEnd }: EditorProps) {
  const { id } = timeline;
  const [error, setError] = useState<Error>();
  // `useKept` keeps the files while the user visits another conversation.
  const [files = [], setFiles] = useKept<File[]>(`files ${id}`);
  const [asFiles, setAsFiles] = useState(false);
  const [{ text: draft, replyTo }, setDraft] = useDraft(timeline, setError);
  // Whether the user has typed into the draft. A stored edit must not take over the field then.
  const [isWriting, setWriting] = useState(false);
  const { editing, revise, endEdit } = useEdit(id, target, isWriting);
  const alsoSend = useAlsoSend(id, Boolean(editing));

  const text = editing?.text ?? draft;
  /** The message that the user edits or replies to. */
  const targetSeq = editing?.seq ?? replyTo;
  // The parser loads while the user types, so that sending need not wait for it.
  useLibrary(MARKDOWN, hasMarks(text));

  function cancelTarget() {
    if (editing) endEdit();
    else setDraft({ replyTo: undefined });
    onTargetEnd?.();
  }

  return {
    ...{ text, targetSeq, cancelTarget, error, setError },
    ...{ draft, replyTo, setDraft, setWriting },
    ...{ files, setFiles, asFiles, setAsFiles, alsoSend },
    ...{ editing, revise, endEdit },
  };
}

type Mentions = ReturnType<typeof useMentions>;

/** The users or groups to suggest for the word before the caret, and those that the user has picked. */
function useMentions(timeline: LiveTimeline, text: string, permissions: Permissions) {
  const [caret, setCaret] = useState(0);
  /** The index of the highlighted suggestion. */
  const [active, setActive] = useState(0);
  /** After Escape, the suggestions stay closed until the text changes. */
  const [dismissedText, setDismissedText] = useState<string>();
  const [picked = [], setPicked] = useKept<Suggestion[]>(`mentions ${timeline.id}`);

  const beforeCaret = text === dismissedText ? "" : text.slice(0, caret);
  const { start, suggestions } = useSuggestions(timeline, beforeCaret, permissions);
  const names = useSuggestionNames(suggestions);
  const suggestion = suggestions[active] ?? suggestions[0];

  const dismiss = () => setDismissedText(text);

  return {
    caret,
    setCaret,
    active,
    setActive,
    picked,
    setPicked,
    start,
    suggestions,
    suggestion,
    names,
    dismiss,
  };
}

/** What the user can do with the message now. `obstacle` is the text that says why it cannot be sent. */
function useLimits(timeline: LiveTimeline, { text, files, editing, alsoSend, setError }: Message) {
  const { chat, texts, formats } = useEnvironment();
  const allows = useAllows(chat);
  const canAttach = useStatus(chat).features.includes("media") && allows("CreateUpload") && !editing;
  const slowSeconds = useSlowMode(timeline, setError);

  const obstacle =
    (text.length > TEXT_LENGTH_MAX && texts.textTooLong(text.length - TEXT_LENGTH_MAX)) ||
    (!editing && files.length > FILES_MAX && texts.tooManyFiles(FILES_MAX)) ||
    (!editing && slowSeconds > 0 && texts.slowMode(formats.countdown(slowSeconds)));
  const hasAttachments = editing ? editing.content.attachments?.length : files.length;
  const canSend = Boolean(text.trim() || hasAttachments) && !obstacle;
  // `schedule` passes only the text and the reply, so it would lose files and the copy for a thread's parent.
  const canSchedule = canSend && !editing && !files.length && !alsoSend.root && allows("ScheduleMessage");
  return { canAttach, canSend, canSchedule, obstacle, slowSeconds };
}

/**
 * Moves a text that slow mode has rejected back into the field, if the field is empty. Otherwise its item
 * stays in the timeline, with a button to retry. Returns the function that takes the id of each sent item.
 */
function useReturnOfEarlyText(timeline: LiveTimeline, { draft, replyTo, setDraft, setError }: Message) {
  const [lastSentId, setLastSentId] = useState<string>();
  useEffect(() => {
    const item = timeline.items.findLast(({ id }) => id === lastSentId);
    if (!item || !isTooEarly(item)) return;
    setLastSentId(undefined);
    if (draft || replyTo) return;
    setDraft({ text: item.text, replyTo: item.content?.reply_to_seq });
    timeline.discard(item.id).catch(setError);
  }, [timeline, lastSentId, draft, replyTo]);
  return setLastSentId;
}

/** Focuses the field when it appears, and for each new target. Copies a reply's target into the draft. */
function useFocusAndTarget(
  { target, autoFocus = true }: EditorProps,
  field: FieldRef,
  { setDraft, setWriting }: Message,
) {
  useEffect(() => {
    const busy = document.activeElement?.closest("input, textarea, [contenteditable], dialog");
    // A dialog around the composer itself does not count.
    const isTyping = busy && !busy.contains(field.current);
    if (autoFocus && !isTyping && !isTouchScreen()) field.current!.focus({ preventScroll: true });
  }, [autoFocus]);

  // The draft has the reply, so that it outlives the page.
  const wasReply = useRef(false);
  useLayoutEffect(() => {
    const isReply = target?.action === "reply";
    // Only the end of a reply target clears it. Without a target at the start, the stored draft keeps its
    // reply.
    if (isReply || (wasReply.current && !target)) setDraft({ replyTo: target?.item.seq });
    wasReply.current = isReply;
    setWriting(false);
  }, [target]);

  useEffect(() => {
    if (!target) return;
    const element = field.current!;
    element.focus();
    element.setSelectionRange(element.value.length, element.value.length);
  }, [target]);
}

/** The functions that change the text. The field's height follows the text. */
function useTyping(timeline: LiveTimeline, field: FieldRef, message: Message, mentions: Mentions) {
  const { text, editing, revise, setDraft, setWriting } = message;
  const { caret, setCaret, setActive, picked, setPicked, start, suggestions, names } = mentions;
  /** Where the caret goes when React has rendered the next text. */
  const nextCaret = useRef<number>(undefined);

  useLayoutEffect(() => {
    const element = field.current!;
    // The line keeps its height meanwhile. Else the timeline would grow, and lose its place at the end.
    const line = element.parentElement!;
    line.style.minHeight = `${line.offsetHeight}px`;
    element.style.height = "";
    if (text) element.style.height = `${element.scrollHeight}px`;
    line.style.minHeight = "";

    if (nextCaret.current !== undefined) element.setSelectionRange(nextCaret.current, nextCaret.current);
    nextCaret.current = undefined;
  }, [text]);

  function change(value: string, position: number) {
    setCaret(position);
    setActive(0);
    if (editing) return revise(value);
    setDraft({ text: value });
    setWriting(value !== "");
    timeline.setTyping(value !== "");
  }

  function replace(from: number, to: number, part: string) {
    const element = field.current!;
    element.focus();
    element.setSelectionRange(from, to);
    // Only this old command keeps the field's undo history. A modal dialog may hold the focus.
    if (element.matches(":focus") && document.execCommand("insertText", false, part)) return;
    nextCaret.current = from + part.length;
    change(text.slice(0, from) + part + text.slice(to), nextCaret.current);
  }

  function mention(chosen: Suggestion) {
    const isOther = ({ id, isGroup }: Suggestion) => id !== chosen.id || isGroup !== chosen.isGroup;
    if (chosen !== EVERYONE) setPicked([chosen, ...picked.filter(isOther)]);
    if (chosen.isGroup) return replace(start, caret, `#${chosen.name} `);
    // A name that could be another user's is replaced by the id.
    const isDistinct = names[suggestions.indexOf(chosen)] === chosen.name;
    replace(start, caret, `@${isDistinct ? chosen.name : chosen.id} `);
  }

  return { change, replace, mention };
}

interface SendingInputs {
  field: FieldRef;
  message: Message;
  mentions: Mentions;
  canSend: boolean;
  change(value: string, position: number): void;
  setLastSentId(id: string): void;
}

/** `submit` sends the message, or saves the edit. `schedule` lets the cluster send the message later. */
function useSending({ timeline, permissions, onSent, onTargetEnd }: EditorProps, inputs: SendingInputs) {
  const { field, message, mentions, canSend, change, setLastSentId } = inputs;
  const { text, replyTo, setDraft, cancelTarget, editing, endEdit, setError } = message;
  const { files, setFiles, asFiles, setAsFiles, alsoSend } = message;
  const { picked } = mentions;
  const { chat } = useEnvironment();
  const { id } = timeline;
  const hasGroupLinks = useHasGroupLinks();
  /** Each send waits for the previous one, because a lookup of mentions could change their order. */
  const lastSubmit = useRef(Promise.resolve());

  // A text of only spaces becomes empty, and any other stays untrimmed. Picked users win among equal names.
  const prepareText = () =>
    prepare(chat, id, text.trim() && text, [...picked, ...sendersOf(timeline)], {
      mayMentionAll: permissions.mentionAll,
      hasGroupLinks,
    });

  function clear() {
    change("", 0);
    setFiles(undefined);
    setAsFiles(false);
    alsoSend.setChecked(false);
    cancelTarget();
  }

  async function saveEdit({ seq, content, rejection }: EditDraft) {
    // An unchanged text is not sent, unless this is the retry of a rejected edit.
    const edited = (rejection || text !== content.text) && applyEdit(content, await prepareText());
    await endEdit(edited ? () => timeline.edit(seq, edited) : undefined);
    onTargetEnd?.();
  }

  /** The field empties at once, and gets back what the outbox does not accept. */
  async function send(previous: Promise<void>) {
    const { root } = alsoSend;
    let content: Content;
    clear();
    try {
      // `text`, `files` and `replyTo` are still those of this render, from before `clear`. `previous` never
      // rejects, because `submit` catches its error.
      [content] = await Promise.all([prepareText(), previous]);
      const sent = root ? withoutMentions(content) : content;
      if (files.length) await sendFiles(chat, id, files, { content: sent, replyTo, asFiles });
      else setLastSentId(await timeline.send(sent, { replyTo }));
    } catch (error) {
      // The user may have typed on, or left the conversation. Without a field, the text goes to the stored
      // draft.
      if (field.current) setDraft({ text: text + field.current.value, replyTo });
      else await timeline.setDraft(text, { replyTo });
      if (files.length) setFiles(files);
      alsoSend.setChecked(Boolean(root));
      throw error;
    }
    onSent?.();
    // The reply is in the outbox now, so a failure of its copy must not put the text back into the field.
    if (!root) return;
    if (files.length)
      await sendFiles(chat, root.conversation, files, { content, replyTo: root.seq, asFiles });
    else await chat.timeline(root.conversation).send(content, { replyTo: root.seq });
  }

  function submit() {
    if (!canSend) return;
    setError(undefined);
    field.current?.focus();
    lastSubmit.current = (editing ? saveEdit(editing) : send(lastSubmit.current)).catch(setError);
  }

  async function schedule(atMs: number) {
    await scheduleMessage(chat, id, { ...(await prepareText()), reply_to_seq: replyTo }, atMs);
    clear();
  }

  return { submit, schedule };
}
