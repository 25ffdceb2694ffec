// Lists of people, conversations and messages.
//
// The dialogs share these pieces, so that all lists load, fail and look alike.
import type { ReactNode } from "react";
import type { Profile } from "../../../contract.ts";
import { parentOf } from "../../../ids.ts";
import { useConversation, useProfile, useStatus, type Pages } from "../../index.ts";
import { Avatar, type AvatarProps } from "../avatar.tsx";
import { useEnvironment } from "../context.tsx";
import { otherUser } from "../direct.ts";
import { useUnnamedTitle } from "../group.ts";
import { useDistinctName } from "../names.ts";
import { ErrorLine } from "./forms.tsx";

interface ListProps<Item> {
  pages: Pages<Item>;
  /** What a list without items says. */
  empty?: string;
  /** Returns a `Row` with a key. */
  children(item: Item): ReactNode;
}

/**
 * Shows the loaded items, or why there are none: they still load, the chat is offline, or a call has failed.
 */
export function List<Item>({ pages, empty, children }: ListProps<Item>) {
  const { chat, texts } = useEnvironment();
  const { items, loading, error, hasMore, loadMore, reload } = pages;
  // An empty page may have a successor, so `empty` appears only at the end of the list. One button serves for
  // more items and for a retry: with `hasMore` it loads the next page, and otherwise the whole list.
  const waiting = useStatus(chat).state === "offline" ? texts.offline : texts.loading;
  return (
    <div>
      {items.length > 0 && <ul className="carillon-entries">{items.map(item => children(item))}</ul>}
      <p className="carillon-note" role="status">
        {!items.length && !error && (loading ? waiting : !hasMore && empty)}
      </p>
      <ErrorLine error={error} />
      {(error || hasMore) && (
        <button type="button" className="carillon-link-button" onClick={hasMore ? loadMore : reload}>
          {error ? texts.retry : texts.showMore}
        </button>
      )}
    </div>
  );
}

interface RowProps {
  title: string;
  /** The user whose name the title is. */
  userId?: string;
  /** A conversation without a name. If it is a group, its members' names replace the title. */
  unnamedId?: string;
  picture?: string;
  /** Replaces the avatar. */
  icon?: ReactNode;
  /** A short text after the title, such as a role or a time. */
  tag?: string;
  detail?: ReactNode;
  /** Makes the row a button, or with `checked` a checkbox. */
  onClick?(): void;
  checked?: boolean;
  /** Buttons at the end. */
  children?: ReactNode;
}

export function Row(props: RowProps) {
  const { userId, picture, icon, tag, detail, onClick, checked, children } = props;
  const title = useUnnamedTitle(props.unnamedId) ?? props.title;
  // Adds the user's id if the name looks like that of another user.
  const name = useDistinctName(userId, title);
  const content = (
    <>
      {icon ?? <Avatar name={title} userId={userId} picture={picture} />}
      <span className="carillon-entry-lines">
        <span>
          <bdi className="carillon-entry-title carillon-ellipsis">{name}</bdi>
          {tag && <small>{tag}</small>}
        </span>
        {detail && <bdi className="carillon-entry-detail">{detail}</bdi>}
      </span>
    </>
  );

  return (
    <li className="carillon-entry">
      {checked !== undefined ? (
        <label>
          {content}
          <input type="checkbox" checked={checked} onChange={onClick} />
        </label>
      ) : onClick ? (
        <button type="button" onClick={onClick}>
          {content}
        </button>
      ) : (
        <div>{content}</div>
      )}
      {children && <span className="carillon-entry-buttons">{children}</span>}
    </li>
  );
}

/** The head of a dialog about a user or a group: the picture, the name, and a line below it. */
export function Identity({ detail, ...avatar }: AvatarProps & { detail: string | undefined }) {
  return (
    <div className="carillon-identity">
      <Avatar {...avatar} />
      <div>
        <bdi>{avatar.name}</bdi>
        <small>
          <bdi>{detail}</bdi>
        </small>
      </div>
    </div>
  );
}

export interface User {
  user_id: string;
  profile?: Profile | undefined;
}

export const nameOf = ({ user_id, profile }: User) => profile?.name || user_id;

export function Person({ user, ...row }: { user: User } & Omit<RowProps, "title">) {
  return <Row title={nameOf(user)} userId={user.user_id} picture={user.profile?.avatar_url} {...row} />;
}

/** The name and the picture of any conversation, also of one that the list has not loaded. A thread has its parent's. */
export function useTitle(conversationId: string) {
  const { chat, texts } = useEnvironment();
  const id = parentOf(conversationId);
  // A direct conversation is named after the other user, and `posts:<author>` after the author.
  const otherId = otherUser(id, chat.user) ?? /^posts:(.*)/.exec(id)?.[1];
  const profile = useProfile(chat, otherId);
  const group = useConversation(chat, otherId ? undefined : id);
  const { name, avatar_url } = profile ?? group.value ?? {};
  return {
    title: name || otherId || (group.loading ? texts.loading : id),
    userId: otherId,
    unnamedId: name || group.loading ? undefined : id,
    picture: avatar_url,
  };
}

/** Adds the id to a selection, or removes it if it is there. */
export const toggled = (all: readonly string[], id: string) =>
  all.includes(id) ? all.filter(one => one !== id) : [...all, id];
