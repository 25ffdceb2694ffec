import { memo, useState } from "react";
import type { Timeline, TimelineItem } from "../../api.ts";
import { AttachmentView } from "./attachments.tsx";
import { Avatar } from "./avatar.tsx";
import { useEnvironment } from "./context.tsx";
import { EmojiButton } from "./emoji.tsx";
import { Icon, IconButton, ICONS, Sign } from "./icons.tsx";
import { summarize } from "./markup.ts";
import { deletionText, useSystemText } from "./system.ts";
import { StyledText } from "./text.tsx";

/** What a user can do with a message. The object keeps its identity, so that messages render rarely. */
export interface MessageActions extends Pick<Timeline, "react" | "unreact" | "delete" | "retry" | "discard"> {
  jumpTo(seq: number): void;
  reply: ((item: TimelineItem) => void) | undefined;
  edit: ((item: TimelineItem) => void) | undefined;
  /** Opens the dialog for a report. Unset if the cluster takes none. */
  startReport: ((item: TimelineItem) => void) | undefined;
  /** Shows the error if the change fails. */
  report(change: Promise<unknown>): void;
}

interface MessageProps {
  item: TimelineItem;
  actions: MessageActions;
  /** The message starts a run of messages of one sender. */
  first: boolean;
  /** Shows the names and pictures of other senders, which a direct conversation does not need. */
  withSender: boolean;
  /** The number of other members who have read it. */
  readCount: number;
  highlighted: boolean;
}

export function SystemLine({ item }: { item: TimelineItem }) {
  return (
    <article className="carillon-system" tabIndex={-1} dir="auto">
      {useSystemText(item.system, item.sender)}
    </article>
  );
}

export const Message = memo(function Message(props: MessageProps) {
  const { item, actions, first, withSender, readCount, highlighted } = props;
  const { chat, texts, formats } = useEnvironment();
  const { content, delivery, own, seq } = item;
  const showsSender = withSender && !own;
  const mentioned = !own && (content?.mentions_all || content?.mentioned_user_ids?.includes(chat.user));
  return (
    <article
      className="carillon-message"
      tabIndex={-1}
      data-own={own}
      data-first={first}
      data-delivery={delivery.state}
      data-mentioned={mentioned}
      data-highlighted={highlighted}
    >
      {showsSender && (
        <span className="carillon-message-avatar">
          {first && <Avatar name={item.senderName} picture={item.senderPicture} />}
        </span>
      )}
      <div className="carillon-message-body">
        <div className="carillon-bubble">
          <div className="carillon-bubble-content">
            <bdi className={showsSender && first ? "carillon-sender carillon-ellipsis" : "carillon-hidden"}>
              {own ? texts.you : item.senderName}
            </bdi>
            {content?.reply_to_seq ? <Quotation item={item} jumpTo={actions.jumpTo} /> : null}
            {content?.attachments?.map((attachment, index) => (
              <AttachmentView key={index} attachment={attachment} item={item} />
            ))}
            {delivery.state === "preparing" && (
              <progress
                className="carillon-progress"
                value={delivery.progress}
                aria-label={texts.preparing}
              />
            )}
            {content?.text && <StyledText content={content} />}
            {item.kind === "deleted" && (
              <span className="carillon-deleted">{deletionText(item.deletion, texts)}</span>
            )}
          </div>
          <span className="carillon-meta">
            {item.edited && content && <span>{texts.edited}</span>}
            <time dir="auto">{formats.time(item.sentAtMs)}</time>
            {own && content && <DeliverySign item={item} readCount={readCount} />}
          </span>
        </div>
        {seq !== undefined && item.reactions.length > 0 && (
          <div className="carillon-reactions">
            {item.reactions.map(({ reaction, count, own }) => (
              <button
                key={reaction}
                type="button"
                className="carillon-reaction"
                aria-pressed={own}
                onClick={() => actions.report((own ? actions.unreact : actions.react)(seq, reaction))}
              >
                {reaction} {count}
              </button>
            ))}
          </div>
        )}
        {delivery.state === "rejected" ? (
          <div className="carillon-rejection">
            <span role="alert">{texts.rejected(delivery.reason, delivery.message)}</span>
            {(["retry", "discard"] as const).map(action => (
              <button
                key={action}
                type="button"
                className="carillon-link-button"
                onClick={() => actions.report(actions[action](item.id))}
              >
                {texts[action]}
              </button>
            ))}
          </div>
        ) : (
          content && <Toolbar item={item} actions={actions} />
        )}
      </div>
    </article>
  );
});

function Quotation({
  item: { content, repliedTo },
  jumpTo,
}: {
  item: TimelineItem;
  jumpTo(seq: number): void;
}) {
  const { texts } = useEnvironment();
  const absent = repliedTo?.kind === "deleted" ? texts.deleted : texts.earlierMessage;
  return (
    <button type="button" className="carillon-reply" onClick={() => jumpTo(content!.reply_to_seq!)}>
      <bdi className="carillon-sender carillon-ellipsis">{repliedTo?.senderName}</bdi>
      <bdi className="carillon-ellipsis">
        {repliedTo?.content ? summarize(repliedTo.content, texts) : absent}
      </bdi>
    </button>
  );
}

function DeliverySign({ item: { delivery }, readCount }: { item: TimelineItem; readCount: number }) {
  const { texts } = useEnvironment();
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

function Toolbar({ item, actions }: { item: TimelineItem; actions: MessageActions }) {
  const { texts } = useEnvironment();
  const [confirming, setConfirming] = useState(false);
  const { seq, own } = item;
  const { reply, edit, startReport, report } = actions;
  if (seq === undefined) {
    return (
      <div className="carillon-actions">
        <IconButton
          path={ICONS.close}
          label={texts.discard}
          onClick={() => report(actions.discard(item.id))}
        />
      </div>
    );
  }
  return (
    <div className="carillon-actions">
      <EmojiButton label={texts.react} onPick={emoji => report(actions.react(seq, emoji))} />
      {reply && <IconButton path={ICONS.reply} directed label={texts.reply} onClick={() => reply(item)} />}
      {own && edit && <IconButton path={ICONS.edit} label={texts.edit} onClick={() => edit(item)} />}
      {own && (
        <IconButton
          path={confirming ? ICONS.close : ICONS.delete}
          label={confirming ? texts.cancel : texts.delete}
          onClick={() => setConfirming(!confirming)}
        />
      )}
      {!own && startReport && (
        <IconButton path={ICONS.flag} label={texts.reportMessage} onClick={() => startReport(item)} />
      )}
      {confirming && (
        <button type="button" className="carillon-link-button" onClick={() => report(actions.delete(seq))}>
          {texts.confirmDelete}
        </button>
      )}
    </div>
  );
}
