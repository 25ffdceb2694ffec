// What the composer shows above its field, or in its place.
//
// The composer is the field for new messages, and it owns all state. A timeline's window is the range of
// messages that it has loaded, and a `seq` is a message's position.
import { useEffect, useState } from "react";
import { threadRoot } from "../../ids.ts";
import type { Permissions } from "../../messenger/index.ts";
import { useTimeline, type LiveTimeline } from "../views.ts";
import { Avatar } from "./avatar.tsx";
import { useEnvironment } from "./context.tsx";
import { Icon, IconButton, ICONS } from "./icons.tsx";
import { EVERYONE, useSuggestionNames, type Suggestion } from "./input.ts";
import { useDistinctName } from "./names.ts";
import { InvitationBar, JoinBar } from "./screens.tsx";
import { Summary } from "./text.tsx";

/** Tells why the user may not write, or offers to join. */
export function Denial({
  id,
  sendDenied = "not_member",
  mutedUntilMs,
  preview,
}: Permissions & { id: string }) {
  const { texts, formats } = useEnvironment();
  if (sendDenied === "invited") return <InvitationBar id={id} />;
  if (preview) return <JoinBar group={preview} />;
  const reasons = {
    not_member: texts.deniedNotMember,
    read_only: threadRoot(id) ? texts.deniedReplies : texts.deniedReadOnly,
    muted: texts.deniedMuted(mutedUntilMs ? formats.dateTime(mutedUntilMs) : ""),
    blocked: texts.deniedBlocked,
    // The app lets only its backend send messages, or begin a conversation of this kind.
    reserved: texts.error({ reason: "NOT_ALLOWED" }),
  };
  return (
    <p className="carillon-denial" role="status">
      <Icon path={ICONS.lock} />
      <span>{reasons[sendDenied]}</span>
    </p>
  );
}

interface TargetQuoteProps {
  timeline: LiveTimeline;
  seq: number;
  isEdit: boolean;
}

/** The message that the user replies to or edits, as it is now. It may be outside of the timeline's window. */
export function TargetQuote(props: TargetQuoteProps) {
  const { loading, items } = props.timeline;
  return loading || items.some(({ seq }) => seq === props.seq) ? (
    <Quote {...props} />
  ) : (
    <FarQuote {...props} />
  );
}

/** Opens a second timeline around the message, so that the visible one keeps its place. */
function FarQuote(props: TargetQuoteProps) {
  const timeline = useTimeline(useEnvironment().chat, props.timeline.id, { around: props.seq });
  return <Quote {...props} timeline={timeline} />;
}

function Quote({ timeline, seq, isEdit }: TargetQuoteProps) {
  const { texts } = useEnvironment();
  const item = timeline.items.find(item => item.seq === seq);
  const name = useDistinctName(item?.sender, item?.senderName ?? "…");
  const absent = item ? texts.deleted : texts.earlierMessage;
  return (
    <>
      <span className="carillon-sender carillon-ellipsis">
        {isEdit ? texts.editing : texts.replyingTo(name)}
      </span>
      <bdi className="carillon-ellipsis">{item?.content ? <Summary content={item.content} /> : absent}</bdi>
    </>
  );
}

interface FileListProps {
  files: File[];
  onChange(files: File[]): void;
  /** Sends pictures and videos unchanged, as plain files. They then keep their metadata. */
  asFiles: boolean;
  onAsFiles(asFiles: boolean): void;
}

/** Whether all browsers can show the file. */
const isPicture = (file: File) => /^image\/(avif|gif|jpeg|png|webp)$/.test(file.type);

/** The files that the composer will send. */
export function FileList({ files, onChange, asFiles, onAsFiles }: FileListProps) {
  const { texts } = useEnvironment();
  return (
    <>
      <ul className="carillon-files">
        {files.map((file, index) => (
          <li key={index}>
            {isPicture(file) ? <Preview file={file} /> : <Icon path={ICONS.file} />}
            <bdi className="carillon-ellipsis">{file.name}</bdi>
            <IconButton
              path={ICONS.close}
              label={texts.removeFile(file.name)}
              onClick={() => onChange(files.toSpliced(index, 1))}
            />
          </li>
        ))}
      </ul>
      {files.some(file => /^(image|video)\//.test(file.type)) && (
        <label className="carillon-option">
          <input type="checkbox" checked={asFiles} onChange={event => onAsFiles(event.target.checked)} />
          <span>{texts.sendAsFiles}</span>
        </label>
      )}
    </>
  );
}

function Preview({ file }: { file: File }) {
  const [url, setUrl] = useState<string>();
  useEffect(() => {
    const created = URL.createObjectURL(file);
    setUrl(created);
    return () => URL.revokeObjectURL(created);
  }, [file]);
  return <img src={url} alt="" />;
}

interface SuggestionListProps {
  /** The DOM id of the list. The field names the active option as `${id}-${index}`. */
  id: string;
  options: Suggestion[];
  /** One of the objects in `options`: it is compared by identity. */
  active: Suggestion;
  onPick(option: Suggestion): void;
}

/**
 * The users to mention, or the groups to link to. The focus stays in the composer's field. That is why a press of the mouse button is
 * prevented.
 */
export function SuggestionList({ id, options, active, onPick }: SuggestionListProps) {
  const { texts } = useEnvironment();
  const names = useSuggestionNames(options);
  return (
    <div
      className="carillon-suggestions"
      id={id}
      role="listbox"
      aria-label={active.isGroup ? texts.conversations : texts.members}
    >
      {options.map((option, index) => (
        <div
          key={option.id}
          id={`${id}-${index}`}
          role="option"
          aria-selected={option === active}
          onMouseDown={event => event.preventDefault()}
          onClick={() => onPick(option)}
        >
          {option === EVERYONE ? (
            <>
              <span className="carillon-avatar" style={{ background: "var(--carillon-field)" }}>
                <Icon path={ICONS.mention} />
              </span>
              <bdi>@{option.name}</bdi>
              <small>{texts.mentionAll}</small>
            </>
          ) : (
            <>
              <Avatar
                name={option.name}
                userId={option.isGroup ? undefined : option.id}
                picture={option.picture}
              />
              <bdi>{names[index]}</bdi>
            </>
          )}
        </div>
      ))}
    </div>
  );
}
