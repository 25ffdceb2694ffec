// One item of a timeline: a system message, or a bubble with its reactions and its toolbar. An app can
// replace `DefaultMessage`, and reuse the exported pieces. A command is unset if the user may not use it, so
// the components test `commands` instead of permissions. A partial item is one that a bot is still writing.
import { memo, useMemo, type ReactNode } from "react";
import type { TimelineItem } from "../../api.ts";
import { threadId } from "../../ids.ts";
import { useProfile } from "../views.ts";
import {
  commandsOf,
  DefaultMessageActions,
  type CommandSource,
  type MessageActionsProps,
} from "./actions.tsx";
import { ContentView, ViewerHost } from "./attachments.tsx";
import { Avatar } from "./avatar.tsx";
import { UnreadBadge } from "./badges.tsx";
import { useEnvironment } from "./context.tsx";
import { Icon, ICONS, Sign } from "./icons.tsx";
import { useDistinctName } from "./names.ts";
import { Boundary } from "./parts.tsx";
import { deletionText, useSystemText } from "./system.ts";
import { LinkButton, Summary } from "./text.tsx";
import { useUnread } from "./unread.ts";

const REPLIERS_SHOWN_MAX = 3;

export interface MessageProps extends MessageActionsProps {
  /** The message starts a run of messages of one sender. */
  first: boolean;
  /** Shows the names and pictures of other senders, which a direct conversation does not need. */
  withSender: boolean;
  /** The number of other members who have read it. */
  readCount: number;
  highlighted: boolean;
}

/** One item of a timeline. Its failure leaves the others as they are. */
export const Item = memo(function Item(props: Omit<MessageProps, "commands"> & { source: CommandSource }) {
  const { source, ...message } = props;
  const { item } = message;
  const { parts, texts } = useEnvironment();
  const { Message = DefaultMessage } = parts;
  const commands = useMemo(() => commandsOf(item, source), [item, source]);
  return (
    <Boundary subject={item} fallback={<Notice text={texts.brokenMessage} />}>
      {item.kind === "system" ? <SystemLine item={item} /> : <Message {...message} commands={commands} />}
    </Boundary>
  );
});

const Notice = ({ text }: { text: string }) => (
  <article className="carillon-system" tabIndex={-1} dir="auto">
    {text}
  </article>
);

const SystemLine = ({ item }: { item: TimelineItem }) => (
  <Notice text={useSystemText(item.system, item.sender)} />
);

/** The sender's picture, the bubble, the reactions and the toolbar. `children` replace the bubble. */
export function DefaultMessage({ children, ...props }: MessageProps & { children?: ReactNode }) {
  const { item, commands, first, withSender, highlighted } = props;
  const { chat, layout, parts } = useEnvironment();
  const { MessageActions = DefaultMessageActions } = parts;
  const { content, delivery, own } = item;
  const mentioned = !own && (content?.mentions_all || content?.mentioned_user_ids?.includes(chat.user));

  // The only entry in the toolbar of a partial item is `copy`, so without it there is no toolbar.
  return (
    <article
      className="carillon-message"
      tabIndex={-1}
      data-layout={layout}
      data-own={own}
      data-first={first}
      data-delivery={delivery.state}
      data-partial={item.partial?.state}
      data-mentioned={mentioned}
      data-highlighted={highlighted}
    >
      {(layout === "flat" || (withSender && !own)) && (
        <span className="carillon-message-avatar" onClick={first ? commands.showSender : undefined}>
          {first && <Avatar name={item.senderName} userId={item.sender} picture={item.senderPicture} />}
        </span>
      )}
      <div className="carillon-message-body">
        {children ?? (
          <div className="carillon-bubble">
            <BubbleContent {...props} />
          </div>
        )}
        <Reactions item={item} commands={commands} />
        <Replies item={item} commands={commands} />
        <PartialStatus item={item} commands={commands} />
        <Rejection item={item} commands={commands} />
      </div>
      {content && (!item.partial || commands.copy) && (
        <div className="carillon-actions-place">
          <div className="carillon-actions">
            <MessageActions item={item} commands={commands} />
          </div>
        </div>
      )}
    </article>
  );
}

/** The attachments and the styled text of a message, or that it is deleted. */
export function MessageContent({ item }: { item: TimelineItem }) {
  const { texts } = useEnvironment();
  const { content, delivery } = item;
  if (!content) return <span className="carillon-deleted">{deletionText(item.deletion, texts)}</span>;
  if (item.partial && !content.text) return <span aria-hidden>…</span>;
  return (
    <ViewerHost>
      <ContentView item={item} content={content} place={item.id} />
      {delivery.state === "preparing" && (
        <progress className="carillon-progress" value={delivery.progress} aria-label={texts.preparing} />
      )}
    </ViewerHost>
  );
}

/** All that the default bubble holds: the sender, a quotation, the content, the time and the delivery state. */
export function BubbleContent({ item, commands, first, withSender, readCount }: MessageProps) {
  const { texts, formats, layout } = useEnvironment();
  const { content, own } = item;
  const name = useDistinctName(item.sender, item.senderName);
  // A name that is not shown is still rendered, hidden, for screen readers.
  const showsName = first && (layout === "flat" || (withSender && !own));

  return (
    <>
      <div className="carillon-bubble-content">
        {showsName && commands.showSender ? (
          <button type="button" className="carillon-sender" dir="auto" onClick={commands.showSender}>
            {name}
          </button>
        ) : (
          <bdi className={showsName ? "carillon-sender" : "carillon-hidden"}>
            {own && !showsName ? texts.you : name}
          </bdi>
        )}
        {content?.reply_to_seq ? <Quotation item={item} commands={commands} /> : null}
        <MessageContent item={item} />
      </div>
      <span className="carillon-meta">
        {item.pinned && (
          <Sign className="carillon-delivery" label={texts.pinned}>
            <Icon path={ICONS.pin} />
          </Sign>
        )}
        <ExpirySign item={item} />
        {item.edited && content && <span>{texts.edited}</span>}
        <time dir="auto" title={formats.dateTime(item.sentAtMs)}>
          {formats.time(item.sentAtMs)}
        </time>
        {own && content && !item.partial && <DeliverySign item={item} readCount={readCount} />}
      </span>
    </>
  );
}

function Quotation({ item: { content, repliedTo }, commands }: MessageActionsProps) {
  const { texts } = useEnvironment();
  const name = useDistinctName(repliedTo?.sender, repliedTo?.senderName ?? "");
  const absent = repliedTo?.kind === "deleted" ? texts.deleted : texts.earlierMessage;
  return (
    <button type="button" className="carillon-reply" onClick={() => commands.jumpTo(content!.reply_to_seq!)}>
      <bdi className="carillon-sender carillon-ellipsis">{name}</bdi>
      <bdi className="carillon-ellipsis">
        {repliedTo?.content ? <Summary content={repliedTo.content} /> : absent}
      </bdi>
    </button>
  );
}

function ExpirySign({ item: { expiresAtMs, expiresAfterReadSeconds: seconds } }: { item: TimelineItem }) {
  const { texts, formats } = useEnvironment();
  if (!expiresAtMs && !seconds) return null;
  const label = expiresAtMs
    ? texts.disappearsAt(formats.dateTime(expiresAtMs))
    : texts.disappearsAfterRead(formats.duration(seconds!));
  return (
    <Sign className="carillon-delivery" label={label}>
      <Icon path={ICONS.timer} />
    </Sign>
  );
}

function DeliverySign({ item: { delivery }, readCount }: { item: TimelineItem; readCount: number }) {
  const { texts } = useEnvironment();
  // `Rejection` shows this state, with its reason.
  if (delivery.state === "rejected") return null;
  const read = readCount > 0;
  return (
    <Sign
      className="carillon-delivery"
      data-read={read}
      label={read ? texts.readBy(readCount) : texts[delivery.state]}
    >
      <Icon path={read ? ICONS.read : delivery.state === "sent" ? ICONS.sent : ICONS.clock} />
    </Sign>
  );
}

export function Reactions({ item: { reactions }, commands: { react, unreact } }: MessageActionsProps) {
  if (!reactions.length) return null;
  return (
    <div className="carillon-reactions">
      {reactions.map(({ reaction, count, own }) => (
        <button
          key={reaction}
          type="button"
          className="carillon-reaction"
          aria-pressed={own}
          disabled={!(own ? unreact : react)}
          onClick={() => (own ? unreact : react)?.(reaction)}
        >
          {`${reaction} ${count}`}
        </button>
      ))}
    </div>
  );
}

/** The button that opens a message's thread. */
function Replies({ item: { thread, conversation, seq }, commands }: MessageActionsProps) {
  const { texts, formats } = useEnvironment();
  const { showThread, replyInThread, hasComments, reply } = commands;
  // Comments are the only way for the readers of a channel to write, so each message offers them.
  // `showThread` is set only once there are replies, and `reply` only for a user who may answer directly.
  const open = showThread ?? (hasComments && !reply ? replyInThread : undefined);
  if (!open) return null;
  const { replyCount = 0, lastReplyAtMs = 0, replierIds = [] } = thread ?? {};
  const count = hasComments ? texts.commentCount : texts.replyCount;

  return (
    <button type="button" className="carillon-replies" onClick={open}>
      {replyCount ? (
        <>
          {replierIds.slice(0, REPLIERS_SHOWN_MAX).map(id => (
            <Replier key={id} id={id} />
          ))}
          <bdi>{count(replyCount)}</bdi>
          <UnreadReplies id={threadId(conversation!, seq!)} />
          <time dir="auto" title={formats.dateTime(lastReplyAtMs)}>
            {formats.recent(lastReplyAtMs)}
          </time>
        </>
      ) : (
        <>
          <Icon path={ICONS.thread} />
          <bdi>{texts.comment}</bdi>
        </>
      )}
    </button>
  );
}

function UnreadReplies({ id }: { id: string }) {
  return <UnreadBadge count={useUnread(useEnvironment().chat, id)} />;
}

function Replier({ id }: { id: string }) {
  const profile = useProfile(useEnvironment().chat, id);
  return <Avatar name={profile?.name || id} userId={id} picture={profile?.avatar_url} />;
}

function PartialStatus({ item: { partial }, commands: { stop } }: MessageActionsProps) {
  const { texts } = useEnvironment();
  if (!partial) return null;
  return (
    <div className="carillon-partial" data-state={partial.state}>
      {stop && <LinkButton label={texts.stop} onClick={stop} />}
      <bdi role="status">{(partial.state === "streaming" && partial.status) || texts[partial.state]}</bdi>
    </div>
  );
}

export function Rejection({ item: { delivery }, commands }: MessageActionsProps) {
  const { texts } = useEnvironment();
  if (delivery.state !== "rejected") return null;
  return (
    <div className="carillon-rejection">
      <span role="alert">{texts.rejected(texts.error(delivery))}</span>
      {(["retry", "discard"] as const).map(
        name => commands[name] && <LinkButton key={name} label={texts[name]} onClick={commands[name]} />,
      )}
    </div>
  );
}
