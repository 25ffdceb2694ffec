// Finds conversations, people and public channels by name, for the search and for the quick switcher.
import * as Ariakit from "@ariakit/react";
import { useEffect, useState, type KeyboardEvent } from "react";
import type { ConversationRow } from "../../api.ts";
import { direct } from "../../ids.ts";
import { Dialog } from "../components/ariakit.tsx";
import { Avatar } from "../components/avatar.tsx";
import { UnreadBadge } from "../components/badges.tsx";
import { useChat } from "../components/context.tsx";
import { useDistinctName } from "../components/names.ts";
import type { Closable } from "../components/overlays.tsx";
import { QUERY_LENGTH_MAX, Section } from "../components/screens/forms.tsx";
import type { SearchResultsProps, SelectProps } from "../components/screens/props.ts";
import { Row } from "../components/screens/rows.tsx";
import { SearchResults } from "../components/screens/search.tsx";
import { useProfileSearch, usePublicGroupSearch } from "../pages.ts";
import { isDirect, isUnread, useAllRows } from "./rows.ts";
import { ChannelSymbol } from "./symbols.tsx";
import { useTeamTexts } from "./texts.ts";

const SUGGESTIONS_MAX = 5;
const SWITCHER_OPTIONS_MAX = 10;

interface Match {
  /** The conversation that it opens. */
  id: string;
  name: string;
  /** Set for a person. */
  userId?: string;
  picture?: string;
  /** Set for a conversation of the user. */
  row?: ConversationRow;
}

/** Drops case, accents, and the sign in front of "#general" and "@ann". */
const fold = (text: string) =>
  text
    .normalize("NFKD")
    .replace(/\p{M}|^[#@]/gu, "")
    .toLowerCase();

/** The user's own conversations come first, and need no network. Without a query, the unread ones lead. */
function useMatches(typed: string, count: number) {
  const chat = useChat();
  const query = typed.trim().slice(0, QUERY_LENGTH_MAX);
  const rows = [...useAllRows("withoutThreads"), ...useAllRows("withoutThreads", true)];
  const people = useProfileSearch(chat, query);
  const channels = usePublicGroupSearch(chat, query);
  const word = fold(query);
  const rank = (row: ConversationRow) => Number(word ? fold(row.title).startsWith(word) : isUnread(row));
  const all: Match[] = [
    ...rows
      .filter(row => fold(row.title).includes(word))
      .sort((one, other) => rank(other) - rank(one))
      .slice(0, count)
      .map(row => {
        const userId = isDirect(row) ? row.summary.other_user?.user_id : undefined;
        return { id: row.id, name: row.title, userId, picture: row.picture, row };
      }),
    ...people.items.map(({ user_id: userId = "", name = userId, avatar_url: picture }) => {
      return { id: direct(chat.user, userId), name, userId, picture };
    }),
    ...channels.items.map(({ conversation_id: id = "", name = id }) => ({ id, name })),
  ];
  const matches = all.filter(({ id }, index) => index === all.findIndex(match => match.id === id));
  return { matches: matches.slice(0, count), loading: people.loading || channels.loading };
}

function MatchSymbol({ name, userId, picture, row }: Match) {
  return userId ? (
    <Avatar {...{ name, userId, picture }} />
  ) : (
    <ChannelSymbol joinRule={row?.summary.join_rule} />
  );
}

/** The people, channels and messages that match a query. */
export function TeamSearchResults({
  query,
  onSelect,
}: Omit<SearchResultsProps, "conversationId" | "suggestions">) {
  const texts = useTeamTexts();
  const { matches } = useMatches(query, SUGGESTIONS_MAX);
  if (!query.trim()) return <p className="carillon-empty">{texts.searchHint}</p>;
  const suggestions = (
    <div hidden={!matches.length}>
      <Section title={texts.peopleAndChannels}>
        <ul className="carillon-entries">
          {matches.map(match => (
            <Row
              key={match.id}
              title={match.name}
              userId={match.userId}
              icon={<MatchSymbol {...match} />}
              onClick={() => onSelect(match.id)}
            />
          ))}
        </ul>
      </Section>
    </div>
  );
  return <SearchResults {...{ query, suggestions, onSelect }} />;
}

/** A dialog that opens a conversation, a person or a public channel by its name. */
export function QuickSwitcher({ onSelect, onClose }: SelectProps & Closable) {
  const texts = useTeamTexts();
  const [query, setQuery] = useState("");
  const { matches, loading } = useMatches(query, SWITCHER_OPTIONS_MAX);
  function open(id: string) {
    onClose();
    onSelect(id);
  }
  // Enter may come before an option is active. It then opens the first match, once there is one.
  const [confirmedQuery, setConfirmedQuery] = useState<string>();
  const confirmedId = query === confirmedQuery ? matches[0]?.id : undefined;
  useEffect(() => void (confirmedId && open(confirmedId)), [confirmedId]);
  function onKeyDown({ key, currentTarget, nativeEvent }: KeyboardEvent<HTMLInputElement>) {
    const active = document.getElementById(currentTarget.getAttribute("aria-activedescendant") ?? "");
    if (key === "Enter" && !nativeEvent.isComposing && !active) setConfirmedQuery(query);
  }
  return (
    <Dialog title={texts.switchTo} className="carillon-team-switcher" onClose={onClose}>
      <Ariakit.ComboboxProvider
        open={matches.length > 0}
        value={query}
        setValue={setQuery}
        includesBaseElement={false}
      >
        <Ariakit.Combobox
          className="carillon-search-field"
          autoSelect="always"
          aria-label={texts.switchHint}
          placeholder={texts.switchHint}
          onKeyDown={onKeyDown}
          data-autofocus
        />
        <Ariakit.ComboboxList aria-label={texts.peopleAndChannels}>
          {matches.map(match => (
            <Option key={match.id} match={match} onClick={() => open(match.id)} />
          ))}
        </Ariakit.ComboboxList>
      </Ariakit.ComboboxProvider>
      <p className="carillon-note" role="status">
        {!matches.length && (loading ? texts.loading : texts.noResults)}
      </p>
    </Dialog>
  );
}

function Option({ match, onClick }: { match: Match; onClick(): void }) {
  const { name, userId, row } = match;
  return (
    <Ariakit.ComboboxItem
      className="carillon-team-row"
      data-unread={row && isUnread(row)}
      focusOnHover
      blurOnHoverEnd={false}
      onClick={onClick}
    >
      <MatchSymbol {...match} />
      <span className="carillon-ellipsis">
        <bdi className="carillon-ellipsis">{useDistinctName(userId, name)}</bdi>
      </span>
      <UnreadBadge count={row?.unread ?? 0} muted={row?.muted} />
    </Ariakit.ComboboxItem>
  );
}
