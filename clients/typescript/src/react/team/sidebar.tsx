// The sidebar. Each list in it is one stop for Tab, and the arrow keys move through all of them.
import { memo, useState, type KeyboardEvent, type ReactNode } from "react";
import type { ConversationRow } from "../../api.ts";
import { parentOf } from "../../ids.ts";
import { UnreadBadge } from "../components/badges.tsx";
import { useChat } from "../components/context.tsx";
import { useUnnamedTitle } from "../components/group.ts";
import { Icon, IconButton, ICONS, Sign } from "../components/icons.tsx";
import { useDistinctName } from "../components/names.ts";
import { InvitationList } from "../components/screens.tsx";
import { useAllows, useInvitations } from "../messenger.ts";
import { NewChannelDialog } from "./deferred.ts";
import { isDirect, isUnread, mostImportant, useAllRows, useSections } from "./rows.ts";
import { ChannelSymbol, PATHS, PersonSymbol } from "./symbols.tsx";
import { useTeamTexts } from "./texts.ts";
import type { TeamView } from "./view.ts";

/** A section shows this many rows at first, and as many more with each click. */
const SECTION_ROWS = 30;

export interface TeamSidebarProps {
  /** The full id of the open conversation or thread. */
  selectedId?: string;
  /** The open view. */
  view?: TeamView;
  onSelect: (id: string) => void;
  onView: (view: TeamView) => void;
}

const sum = (counts: number[]) => counts.reduce((all, count) => all + count, 0);

/** The entries for threads, mentions and people, then the channels and the direct messages by name. */
export function TeamSidebar({ selectedId, view, onSelect, onView }: TeamSidebarProps) {
  const chat = useChat();
  const texts = useTeamTexts();
  const { channels, directs, threads } = useSections();
  const mentions = sum(useAllRows("mentions").map(row => row.mentions));
  const mayCreate = useAllows(chat)("CreateConversation", "CONVERSATION_KIND_GROUP");
  const [isCreating, setCreating] = useState(false);
  const section = { openId: selectedId && parentOf(selectedId), onSelect };

  const entry = (name: TeamView, path: string, label: string, count = 0) => (
    <button
      type="button"
      className="carillon-team-row"
      aria-current={view === name}
      data-unread={count > 0}
      onClick={() => onView(name)}
    >
      <span className="carillon-team-symbol">
        <Icon path={path} />
      </span>
      <span className="carillon-ellipsis">{label}</span>
      <UnreadBadge count={count} />
    </button>
  );

  // The dialog is outside of the sidebar's element, which a narrower window may hide.
  return (
    <>
      <div className="carillon carillon-team-sidebar" dir={texts.dir} onKeyDown={moveFocus}>
        {entry("threads", ICONS.thread, texts.threads, sum(threads.filter(isUnread).map(row => row.unread)))}
        {entry("mentions", ICONS.mention, texts.mentions, mentions)}
        {entry("people", PATHS.people, texts.people)}
        {entry("channels", PATHS.browse, texts.browseChannels)}
        {useInvitations(chat).items.length > 0 && <InvitationList onSelect={onSelect} />}
        <Section {...section} title={texts.channels} rows={channels}>
          {mayCreate && (
            <IconButton path={ICONS.attach} label={texts.newChannel} onClick={() => setCreating(true)} />
          )}
        </Section>
        <Section {...section} title={texts.directMessages} rows={directs}>
          <IconButton path={ICONS.attach} label={texts.newDirectMessage} onClick={() => onView("people")} />
        </Section>
      </div>
      {isCreating && <NewChannelDialog onSelect={onSelect} onClose={() => setCreating(false)} />}
    </>
  );
}

function moveFocus(event: KeyboardEvent<HTMLElement>) {
  const rows = [...event.currentTarget.querySelectorAll<HTMLElement>(".carillon-team-row")];
  const index = rows.indexOf(event.target as HTMLElement);
  const next = { ArrowDown: index + 1, ArrowUp: index - 1, Home: 0, End: rows.length - 1 }[event.key];
  if (index < 0 || next === undefined) return;
  event.preventDefault();
  rows[next]?.focus();
}

/** A shortcut or a link may open a row that is off the screen. */
const reveal = (row: HTMLElement | null) => void row?.scrollIntoView({ block: "nearest" });

interface SectionProps extends Pick<TeamSidebarProps, "onSelect"> {
  title: string;
  rows: readonly ConversationRow[];
  openId: string | undefined;
  /** The button beside the title. */
  children: ReactNode;
}

function Section({ title, rows, openId, onSelect, children }: SectionProps) {
  const texts = useTeamTexts();
  const [count, setCount] = useState(SECTION_ROWS);
  const shown = mostImportant(rows, count, openId);
  const tabStop = shown.find(row => row.id === openId) ?? shown[0];
  return (
    <div role="group" aria-label={title}>
      <div className="carillon-team-section">
        {title}
        {children}
      </div>
      {shown.map(row => (
        <button
          key={row.id}
          ref={row.id === openId ? reveal : undefined}
          type="button"
          className="carillon-team-row"
          tabIndex={row === tabStop ? 0 : -1}
          aria-current={row.id === openId}
          data-unread={isUnread(row)}
          data-muted={row.muted}
          onClick={() => onSelect(row.id)}
        >
          <RowContent row={row} />
        </button>
      ))}
      {shown.length < rows.length && (
        <button type="button" className="carillon-team-row" onClick={() => setCount(count + SECTION_ROWS)}>
          <span className="carillon-team-symbol" />
          <span className="carillon-ellipsis">{texts.showMore}</span>
          <UnreadBadge count={rows.filter(isUnread).length - shown.filter(isUnread).length} muted />
        </button>
      )}
    </div>
  );
}

const RowContent = memo(function RowContent({ row }: { row: ConversationRow }) {
  const texts = useTeamTexts();
  const userId = isDirect(row) ? row.summary.other_user?.user_id : undefined;
  const title = useUnnamedTitle(row.summary.name ? undefined : row.id) ?? row.title;
  // Only what is meant for the user gets a number. Other messages make the row bold.
  const countsAll = userId && !row.muted;
  const count = countsAll ? row.unread : row.mentions;
  const sign = (path: string, label: string, count?: number) => (
    <Sign label={label} className="carillon-team-sign">
      <Icon path={path} />
      {count}
    </Sign>
  );
  return (
    <>
      {userId ? (
        <PersonSymbol userId={userId} name={title} picture={row.picture} />
      ) : (
        <ChannelSymbol joinRule={row.summary.join_rule} />
      )}
      <span className="carillon-ellipsis">
        <bdi className="carillon-ellipsis">{useDistinctName(userId, title)}</bdi>
      </span>
      {row.muted && sign(ICONS.muted, texts.mutedSign)}
      {row.draft && sign(ICONS.edit, texts.draft)}
      {row.unreadReplies > 0 && sign(ICONS.thread, texts.unreadReplies(row.unreadReplies), row.unreadReplies)}
      <UnreadBadge count={count} label={countsAll ? undefined : texts.mentionCount(count)} />
      {isUnread(row) && !count && (
        <span className="carillon-hidden">
          {row.unread ? texts.unreadCount(row.unread) : texts.markedUnread}
        </span>
      )}
    </>
  );
});
