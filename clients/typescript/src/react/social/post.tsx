// One post of a feed. It has the commands of a message, because a post is a message of `posts:<author>`. A
// plain repost has no text and no other attachment, so its card shows the original with its author.
import { memo, useMemo, type ReactNode } from "react";
import type { TimelineItem } from "../../api.ts";
import type { Feed } from "../../feed.ts";
import { threadId } from "../../ids.ts";
import { commandsOf, DefaultMessageActions, useCommands } from "../components/actions.tsx";
import type { MessageCommands } from "../components/actions.tsx";
import { Avatar } from "../components/avatar.tsx";
import { useEnvironment } from "../components/context.tsx";
import { Icon, ICONS } from "../components/icons.tsx";
import { MessageContent, Reactions, Rejection } from "../components/message.tsx";
import { useDistinctName } from "../components/names.ts";
import { Boundary } from "../components/parts.tsx";
import { useProfile } from "../views.ts";
import { Failure } from "./failure.tsx";
import { useSocialTexts } from "./texts.ts";

const LIKE = "❤️";
const HEART = "M12 20 4.5 12.5a4.7 4.7 0 0 1 7.5-5.5 4.7 4.7 0 0 1 7.5 5.5z";
/** A feed has no quotations, so no command jumps. */
const jumpTo = () => {};

export interface PostCommands extends MessageCommands {
  /** Passes the post on to the user's followers. */
  repost?(): void;
}

export interface PostProps {
  /** An item of the feed, or a post of the user that is not sent yet. */
  item: TimelineItem;
  commands: PostCommands;
}

interface PostHostProps {
  item: TimelineItem;
  repost?: Feed["repost"];
  onComments?: ((threadId: string) => void) | undefined;
}

/** Gives the part `Post` its commands, and shows their dialogs and errors. */
export const Post = memo(function Post({ item, repost, onComments }: PostHostProps) {
  const { chat, parts, texts } = useEnvironment();
  const { Post: Part = DefaultPost } = parts;
  const id = item.conversation ?? `posts:${chat.user}`;
  // The commands need only the timeline's functions. Without a subscriber it loads no messages.
  const timeline = useMemo(() => chat.timeline(id), [chat, id]);
  const onThread = onComments && (() => onComments(threadId(id, item.seq!)));
  const { source, dialog, error } = useCommands(timeline, { jumpTo, onThread });
  const commands: PostCommands = commandsOf(item, source);
  if (repost && source.permissions.message(item).repost) commands.repost = () => source.attempt(repost(item));

  return (
    <div className="carillon-post-place">
      <Boundary subject={item} fallback={<p className="carillon-system">{texts.brokenMessage}</p>}>
        <Part item={item} commands={commands} />
      </Boundary>
      <Failure error={error} />
      {dialog}
    </div>
  );
});

/** A card with the author, the content, the reactions and the buttons. `children` replace the content. */
export function DefaultPost({ item, commands, children }: PostProps & { children?: ReactNode }) {
  const { chat, formats, parts } = useEnvironment();
  const { MessageActions = DefaultMessageActions } = parts;
  const texts = useSocialTexts();
  const isPlain = !item.text && item.content?.attachments?.length === 1;
  const original = isPlain && item.repost?.original?.content ? item.repost.original : undefined;
  const profile = useProfile(chat, original?.sender_id);
  const author = original?.sender_id ?? item.sender;
  const name = original ? profile?.name || author : item.senderName;
  const shownName = useDistinctName(author, name);
  const senderName = useDistinctName(item.sender, item.senderName);
  const sentAtMs = original?.sent_at_ms ?? item.sentAtMs;
  // The like has a button of its own.
  const reactions = item.reactions.filter(one => !isLike(one));

  return (
    <article className="carillon-post" data-delivery={item.delivery.state}>
      {original && (
        <small className="carillon-post-origin">
          <Icon path={ICONS.repost} directed />
          <bdi className="carillon-ellipsis">{texts.repostedBy(senderName)}</bdi>
        </small>
      )}
      <div className="carillon-user-line">
        <Avatar name={name} userId={author} picture={original ? profile?.avatar_url : item.senderPicture} />
        <span>
          <bdi className="carillon-ellipsis">{shownName}</bdi>
          <small>
            <time dir="auto" title={formats.dateTime(sentAtMs)}>
              {formats.recent(sentAtMs)}
            </time>
            {item.edited && ` · ${texts.edited}`}
            {item.delivery.state === "queued" && ` · ${texts.queued}`}
          </small>
        </span>
        <MessageActions item={item} commands={commands} />
      </div>
      <div className="carillon-bubble-content">
        {children ?? <MessageContent item={original ? { ...item, content: original.content } : item} />}
      </div>
      <Reactions item={{ ...item, reactions }} commands={commands} />
      <Rejection item={item} commands={commands} />
      {item.seq !== undefined && <PostButtons item={item} commands={commands} />}
    </article>
  );
}

/** The cluster may return the heart without its variation selector. */
const isLike = ({ reaction }: { reaction: string }) => reaction === LIKE || reaction === LIKE[0];

function PostButtons({ item, commands }: PostProps) {
  const texts = useSocialTexts();
  const { reaction = LIKE, count = 0, own = false } = item.reactions.find(isLike) ?? {};
  const toggle = own ? commands.unreact : commands.react;
  const comments = item.thread?.replyCount;
  const showComments = commands.showThread ?? commands.replyInThread;

  return (
    <div className="carillon-post-buttons">
      <button type="button" aria-pressed={own} disabled={!toggle} onClick={() => toggle?.(reaction)}>
        <Icon path={HEART} />
        {texts.like} {count > 0 && <b>{count.toLocaleString(texts.locale)}</b>}
      </button>
      {showComments && (
        <button type="button" aria-haspopup="dialog" onClick={showComments}>
          <Icon path={ICONS.bubble} />
          {comments ? texts.commentCount(comments) : texts.comment}
        </button>
      )}
      {commands.repost && (
        <button type="button" onClick={commands.repost}>
          <Icon path={ICONS.repost} directed />
          {texts.repost}
        </button>
      )}
    </div>
  );
}
