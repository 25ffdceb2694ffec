// The button to follow a user, and the requests that wait for the user's approval.
import { useMemo, useState, type ReactNode } from "react";
import type { Chat } from "../../api.ts";
import type { Signal } from "../../context.ts";
import { deviceOf } from "../../internals.ts";
import { Remote } from "../../messenger/remote.ts";
import { Avatar } from "../components/avatar.tsx";
import { useChat } from "../components/context.tsx";
import { useDistinctName } from "../components/names.ts";
import { useShared } from "../shared.ts";
import { useProfile, useView } from "../views.ts";
import { Failure } from "./failure.tsx";
import { useSocialTexts } from "./texts.ts";

/** A value that other users change with a request or an approval. Only `feed_changed` reports these. */
class FollowView<Value> extends Remote<Value> {
  readonly #awaitsOthers: (value: Value | undefined) => boolean;

  constructor(chat: Chat, read: () => Promise<Value>, awaitsOthers: (value: Value | undefined) => boolean) {
    super(deviceOf(chat), { read, calls: /^(Follow|Unfollow|(Add|Remove)Followers)$|lockUser$/ });
    this.#awaitsOthers = awaitsOthers;
  }

  protected override onOpen() {
    super.onOpen();
    return this.context.watch("feed", this.context.user);
  }

  protected override onSignal(signal: Signal) {
    const isFeedChange = signal.type === "event" && signal.event.type === "feed_changed";
    if (isFeedChange && this.#awaitsOthers(this.getSnapshot().value)) this.reload();
    return super.onSignal(signal);
  }
}

/** Each new post changes the feed, too. So only a button with an open request reads again. */
function openAuthor(chat: Chat, user_id: string) {
  const read = async () => (await chat.call("GetAuthor", { user_id })).author;
  return new FollowView(chat, read, author => author?.state === "FOLLOW_STATE_REQUESTED");
}

/** Only the first page. Further requests move up as the user decides. */
function openRequests(chat: Chat) {
  const read = async () => (await chat.call("ListFollowers", { requests: true })).user_ids;
  return new FollowView(chat, read, () => true);
}

/** Follows a user, ends that, or cancels the request. It is empty if the user cannot be followed. */
export function FollowButton({ userId }: { userId: string }) {
  const chat = useChat();
  const texts = useSocialTexts();
  const { value: author } = useView(useShared(chat, "author", openAuthor, [userId])!);
  const [error, setError] = useState<Error>();
  const undo =
    (author?.state === "FOLLOW_STATE_FOLLOWING" && texts.unfollowUser) ||
    (author?.state === "FOLLOW_STATE_REQUESTED" && texts.withdrawFollowRequest);
  if (!author || userId === chat.user || (!undo && author.join_rule === "JOIN_RULE_INVITE")) return null;
  const toggle = () =>
    chat.call(undo ? "Unfollow" : "Follow", { user_id: userId }).then(() => setError(undefined), setError);

  return (
    <div className="carillon carillon-follow">
      <button
        type="button"
        className="carillon-button"
        data-kind={undo ? undefined : "primary"}
        onClick={toggle}
      >
        {undo || texts.followUser}
      </button>
      <Failure error={error} />
    </div>
  );
}

/** The users who ask to follow, with buttons to approve and to reject. It is empty without requests. */
export function FollowRequests({ className = "" }: { className?: string }) {
  const chat = useChat();
  const texts = useSocialTexts();
  const { value: ids } = useView(useMemo(() => openRequests(chat), [chat]));
  const [error, setError] = useState<Error>();
  if (!ids?.length) return null;
  const decide = (call: "AddFollowers" | "RemoveFollowers", id: string) => () =>
    chat.call(call, { user_ids: [id] }).then(() => setError(undefined), setError);

  return (
    <section
      className={`carillon carillon-follow-requests ${className}`}
      aria-label={texts.followRequests}
      dir={texts.dir}
    >
      <b>{texts.followRequests}</b>
      {ids.map(id => (
        <UserLine key={id} userId={id}>
          <button
            type="button"
            className="carillon-button"
            data-kind="primary"
            onClick={decide("AddFollowers", id)}
          >
            {texts.approveFollower}
          </button>
          <button type="button" className="carillon-button" onClick={decide("RemoveFollowers", id)}>
            {texts.rejectFollower}
          </button>
        </UserLine>
      ))}
      <Failure error={error} />
    </section>
  );
}

export interface UserLineProps {
  userId: string;
  /** The line below the name. Default: the user's id. */
  detail?: ReactNode;
  /** What follows the name, such as a `FollowButton`. */
  children?: ReactNode;
}

/** A user's picture and name. It is a group with that name, so a screen reader tells whose buttons follow. */
export function UserLine({ userId, detail = `@${userId}`, children }: UserLineProps) {
  const profile = useProfile(useChat(), userId);
  const name = profile?.name || userId;
  const shownName = useDistinctName(userId, name);
  return (
    <div className="carillon carillon-user-line" role="group" aria-label={shownName}>
      <Avatar name={name} userId={userId} picture={profile?.avatar_url} />
      <span>
        <bdi className="carillon-ellipsis">{shownName}</bdi>
        <small dir="auto">{detail}</small>
      </span>
      {children}
    </div>
  );
}
