// What a user can do with a message: the commands, their toolbar, and their dialogs.
//
// `commandsOf` turns the user's permissions into functions, so a toolbar shows a button exactly if its
// function exists. An app's own toolbar gets the same commands. An item is unsent until it has a `seq`, its
// position in the conversation. It is partial while a bot is still writing it.
import { useCallback, useMemo, useState, type ReactNode } from "react";
import type { Chat, Timeline, TimelineItem } from "../../api.ts";
import {
  conversationLink,
  hideMessages,
  pinMessage,
  unpinMessage,
  type Permissions,
} from "../../messenger/index.ts";
import { usePermissions } from "../permissions.ts";
import { useEnvironment } from "./context.tsx";
import { EmojiButton } from "./emoji.tsx";
import { IconButton, ICONS } from "./icons.tsx";
import { useDistinctName } from "./names.ts";
import { Dialog, MenuButton, type MenuItem } from "./overlays.tsx";
import { sharedPageUrl } from "./route.ts";
import { ForwardDialog, MessageInfoDialog, ProfileDialog, ReportDialog } from "./screens.tsx";
import { Summary } from "./text.tsx";
import { BriefToast } from "./toast.tsx";

/** A command is unset if the user may not use it on this message. The timeline shows its errors. */
export interface MessageCommands {
  /** Scrolls to another message, such as the one that this one replies to. */
  jumpTo(seq: number): void;
  react?(reaction: string): void;
  unreact?(reaction: string): void;
  reply?(): void;
  /** Both open its thread: `showThread` if it has replies, `replyInThread` if the user may write one. */
  showThread?(): void;
  replyInThread?(): void;
  /** Whether these replies are comments, as in a channel. */
  hasComments?: boolean;
  edit?(): void;
  copy?(): void;
  /** Needs `onNavigate` of `ChatProvider`. */
  copyLink?(): void;
  pin?(): void;
  unpin?(): void;
  /** These five open a dialog. `showInfo` tells who has reacted, and who has read. */
  forward?(): void;
  showSender?(): void;
  showInfo?(): void;
  startReport?(): void;
  delete?(): void;
  /** For a message that is not sent. */
  retry?(): void;
  discard?(): void;
  /** For a message that its sender is still writing. */
  stop?(): void;
}

/** `item` is the message as the user saw it: its sender may delete it while the dialog is open. */
export interface MessageDialog {
  kind: "forward" | "info" | "sender" | "report" | "delete";
  item: TimelineItem;
}

type Changes = Pick<Timeline, "id" | "react" | "unreact" | "delete" | "retry" | "discard" | "stop">;

/** What the commands of all messages share. It keeps its identity, so that messages render rarely. */
export interface CommandSource extends Changes {
  chat: Chat;
  permissions: Permissions;
  jumpTo(seq: number): void;
  onReply: ((item: TimelineItem) => void) | undefined;
  onEdit: ((item: TimelineItem) => void) | undefined;
  onThread: ((item: TimelineItem) => void) | undefined;
  /** Unset if the app follows no links. */
  copyLink: ((seq: number) => void) | undefined;
  openDialog(dialog: MessageDialog | undefined): void;
  /** Shows the error if the change fails. */
  attempt(change: Promise<unknown>): void;
}

type Handlers = Pick<CommandSource, "jumpTo"> &
  Partial<Pick<CommandSource, "onReply" | "onEdit" | "onThread">>;

/** Returns the source of a timeline's commands, their open dialog or toast, and the error of the last one. */
export function useCommands(timeline: Changes, { jumpTo, onReply, onEdit, onThread }: Handlers) {
  const { chat } = useEnvironment();
  const { id, react, unreact, delete: remove, retry, discard, stop } = timeline;
  const permissions = usePermissions(chat, id);
  const [error, setError] = useState<Error>();
  const [dialog, openDialog] = useState<MessageDialog>();
  const { copyLink, toast } = useCopyLink(id, setError);
  const source = useMemo(
    (): CommandSource => ({
      ...{ chat, id, permissions, react, unreact, delete: remove, retry, discard, stop },
      ...{ jumpTo, onReply, onEdit, onThread, copyLink, openDialog },
      attempt: change => void change.then(() => setError(undefined), setError),
    }),
    [
      chat,
      id,
      permissions,
      react,
      unreact,
      remove,
      retry,
      discard,
      stop,
      jumpTo,
      onReply,
      onEdit,
      onThread,
      copyLink,
    ],
  );
  const overlays = (
    <>
      {dialog && <MessageDialogView {...dialog} source={source} />}
      {toast}
    </>
  );
  return { source, error, setError, dialog: overlays };
}

/** Returns the function that copies the link to a message, and the toast that confirms it. */
function useCopyLink(id: string, onError: (error: Error) => void) {
  const { texts, onNavigate } = useEnvironment();
  const [copies, setCopies] = useState(0);
  const copyLink = useCallback(
    (seq: number) =>
      navigator.clipboard
        .writeText(conversationLink(sharedPageUrl(), id, seq))
        .then(() => setCopies(count => count + 1), onError),
    [id, onError],
  );
  return {
    copyLink: onNavigate && globalThis.navigator?.clipboard && copyLink,
    toast: copies > 0 && <BriefToast key={copies} text={texts.messageLinkCopied} />,
  };
}

/** The commands that the user has for an item, which may be partial, unsent or sent. */
export function commandsOf(item: TimelineItem, source: CommandSource): MessageCommands {
  const { chat, id, jumpTo, attempt, onReply, onEdit, onThread } = source;
  const { seq, text, pinned } = item;
  const when = <Command,>(isAllowed: unknown, command: Command) => (isAllowed ? command : undefined);
  const open = (kind: MessageDialog["kind"]) => () => source.openDialog({ kind, item });
  // A page without HTTPS has no `navigator.clipboard`.
  const copy = when(text && navigator.clipboard, () => attempt(navigator.clipboard.writeText(text)));
  if (item.partial) {
    return { jumpTo, copy, stop: when(item.partial.state === "streaming", () => source.stop(item.id)) };
  }
  if (seq === undefined) {
    const mayRetry = item.delivery.state === "rejected" && source.permissions.send;
    const retry = when(mayRetry, () => attempt(source.retry(item.id)));
    return { jumpTo, copy, retry, discard: () => attempt(source.discard(item.id)) };
  }
  const may = source.permissions.message(item);

  return {
    jumpTo,
    copy,
    copyLink: when(source.copyLink, () => source.copyLink!(seq)),
    react: when(may.react, reaction => attempt(source.react(seq, reaction))),
    unreact: when(may.unreact, reaction => attempt(source.unreact(seq, reaction))),
    reply: when(may.reply && onReply, () => onReply!(item)),
    showThread: when(item.thread?.replyCount && onThread, () => onThread!(item)),
    replyInThread: when(may.replyInThread && onThread, () => onThread!(item)),
    hasComments: source.permissions.hasComments,
    edit: when(may.edit && onEdit, () => onEdit!(item)),
    pin: when(may.pin && !pinned, () => attempt(pinMessage(chat, id, seq))),
    unpin: when(may.pin && pinned, () => attempt(unpinMessage(chat, id, seq))),
    forward: when(may.forward, open("forward")),
    showSender: when(item.sender, open("sender")),
    showInfo: when(may.listReaders || (may.listReactions && item.reactions.length), open("info")),
    startReport: when(may.report, open("report")),
    delete: when(may.delete || may.hide, open("delete")),
  };
}

export interface MessageActionsProps {
  item: TimelineItem;
  commands: MessageCommands;
}

/** The buttons to react, reply and edit, then `children`, then a menu with all commands and `menu`. */
export function DefaultMessageActions(
  props: MessageActionsProps & { children?: ReactNode; menu?: MenuItem[] },
) {
  const { commands, children, menu = [] } = props;
  const { texts } = useEnvironment();
  const { react, reply, edit } = commands;
  const entry = (onSelect: (() => void) | undefined, label: string, path: string, danger = false) =>
    onSelect ? [{ onSelect, label, path, danger }] : [];

  // The menu repeats the buttons, because narrow screens hide those with the class `carillon-wide`.
  const items = [
    ...entry(reply, texts.reply, ICONS.reply),
    ...entry(
      commands.replyInThread,
      commands.hasComments ? texts.comment : texts.replyInThread,
      ICONS.thread,
    ),
    ...entry(edit, texts.edit, ICONS.edit),
    ...entry(commands.copy, texts.copyText, ICONS.copy),
    ...entry(commands.copyLink, texts.copyMessageLink, ICONS.link),
    ...entry(commands.forward, texts.forward, ICONS.forward),
    ...entry(commands.pin, texts.pinMessage, ICONS.pin),
    ...entry(commands.unpin, texts.unpinMessage, ICONS.pin),
    ...entry(commands.showInfo, texts.messageInfo, ICONS.info),
    ...menu,
    ...entry(commands.startReport, texts.reportMessage, ICONS.flag),
    ...entry(commands.delete, texts.delete, ICONS.delete, true),
    ...entry(commands.discard, texts.discard, ICONS.delete, true),
  ];

  return (
    <>
      {react && <EmojiButton label={texts.react} onPick={react} />}
      {reply && (
        <IconButton
          className="carillon-wide"
          path={ICONS.reply}
          directed
          label={texts.reply}
          onClick={reply}
        />
      )}
      {edit && <IconButton className="carillon-wide" path={ICONS.edit} label={texts.edit} onClick={edit} />}
      {children}
      <MenuButton label={texts.moreActions} items={items} />
    </>
  );
}

function MessageDialogView({ kind, item, source }: MessageDialog & { source: CommandSource }) {
  const { texts } = useEnvironment();
  const { chat, id } = source;
  const onClose = () => source.openDialog(undefined);
  const name = useDistinctName(item.sender, item.senderName);
  if (kind === "sender") return <ProfileDialog userId={item.sender} onClose={onClose} />;
  if (kind === "forward") return <ForwardDialog items={[item]} onClose={onClose} />;
  if (kind === "info") return <MessageInfoDialog conversationId={id} item={item} onClose={onClose} />;
  if (kind === "report") {
    return (
      <ReportDialog
        subject={{ conversationId: id, userId: item.sender, messages: [item] }}
        onClose={onClose}
      />
    );
  }
  // The remaining kind is `delete`. To hide a message is to delete it only for this user. Only a sent item
  // has that command, so `seq` is set.
  const may = source.permissions.message(item);

  const choice = (label: string, change: () => Promise<unknown>) => (
    <button
      type="button"
      className="carillon-button"
      data-danger
      onClick={() => (onClose(), source.attempt(change()))}
    >
      {label}
    </button>
  );

  return (
    <Dialog title={texts.deleteQuestion} onClose={onClose}>
      <p className="carillon-reply">
        <bdi className="carillon-sender carillon-ellipsis">{name}</bdi>
        <bdi className="carillon-ellipsis">
          <Summary content={item.content} />
        </bdi>
      </p>
      <div className="carillon-buttons">
        {may.hide && choice(texts.deleteForMe, () => hideMessages(chat, id, [item.seq!]))}
        {may.delete && choice(texts.confirmDelete, () => source.delete(item.seq!))}
      </div>
    </Dialog>
  );
}
