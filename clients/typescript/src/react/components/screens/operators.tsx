// Lets a user name people and conversations after `from:` and `in:`, where the cluster wants ids. The query
// keeps the typed name, and the search gets the id of the chosen suggestion.
import { useEffect, useMemo, useState } from "react";
import type { Chat, ConversationRow } from "../../../api.ts";
import type { Profile } from "../../../contract.ts";
import { parentOf } from "../../../ids.ts";
import { SEARCH_DELAY_MS, usePages } from "../../pages.ts";
import { useConversations, useProfile } from "../../views.ts";
import { useEnvironment } from "../context.tsx";
import { Section } from "./forms.tsx";
import { List, Row } from "./rows.tsx";

/** The groups are the operator, and its value in quotes or without. */
const OPERATOR = /(?<![^\s(-])(from|in):(?:"([^"]*)"?|[@#]?([^\s)]*))/giu;
const OPERATORS_MAX = 4;
const SUGGESTIONS_MAX = 5;
/** No call finds all people whom a user knows, so this many of the latest groups are asked for their members. */
const SEARCHED_GROUPS_MAX = 8;

interface Candidate {
  id: string;
  name: string;
  userId?: string;
  picture?: string;
}

const toCandidate = ({ user_id: id = "", name, avatar_url }: Profile): Candidate => ({
  id,
  name: name || id,
  userId: id,
  picture: avatar_url,
});

/** Returns the query with ids instead of names, and the suggestions to show. */
export function useOperators(typed: string, conversationId: string | undefined) {
  /** The chosen id for each operator with its value, as it was typed. */
  const [chosen, setChosen] = useState<Record<string, string | undefined>>({});
  const query = typed.replace(OPERATOR, (token, name) =>
    chosen[token] ? `${name}:${chosen[token]}` : token,
  );
  const suggestions = [...typed.matchAll(OPERATOR)]
    .slice(0, OPERATORS_MAX)
    .map(([token, name, quoted, plain], index) => (
      <Suggestions
        key={index}
        isFrom={name!.toLowerCase() === "from"}
        word={quoted ?? plain!}
        conversationId={conversationId}
        chosenId={chosen[token]}
        choose={id => setChosen(now => ({ ...now, [token]: id }))}
      />
    ));
  return { query, suggestions };
}

/** Asks the cluster. One failed call, such as one that the app reserves, leaves the results of the others. */
async function findPeople(chat: Chat, query: string, groups: string[]): Promise<Candidate[]> {
  const answers = await Promise.allSettled([
    chat
      .call("SearchConversations", { query })
      .then(({ conversations = [] }) => conversations.flatMap(({ other }) => other ?? [])),
    ...groups.map(
      async conversation_id =>
        (await chat.call("ListMembers", { conversation_id, query, page_size: SUGGESTIONS_MAX })).profiles,
    ),
    chat.call("SearchProfiles", { query }).then(({ profiles }) => profiles),
  ]);
  return answers.flatMap(answer => (answer.status === "fulfilled" && answer.value) || []).map(toCandidate);
}

async function findConversations(chat: Chat, query: string): Promise<Candidate[]> {
  const { conversations = [] } = await chat.call("SearchConversations", { query });
  return conversations.map(({ conversation: { conversation_id: id = "", name, avatar_url } = {}, other }) =>
    other && !name ? { ...toCandidate(other), id } : { id, name: name || id, picture: avatar_url },
  );
}

/** The people or the conversations of the list. They need no call, and also suit an empty word. */
function listed(rows: readonly ConversationRow[], isFrom: boolean): Candidate[] {
  if (isFrom)
    return rows.flatMap(({ summary }) => summary.other_user ?? summary.last_sender ?? []).map(toCandidate);
  return rows
    .filter(({ root, summary }) => !root && (summary.name || summary.other_user))
    .map(({ id, title, picture, summary }) => ({
      id,
      name: title,
      picture,
      userId: summary.name ? undefined : summary.other_user!.user_id,
    }));
}

interface SuggestionsProps {
  isFrom: boolean;
  word: string;
  conversationId: string | undefined;
  chosenId: string | undefined;
  choose(id: string | undefined): void;
}

function Suggestions({ isFrom, word, conversationId, chosenId, choose }: SuggestionsProps) {
  const { chat, texts } = useEnvironment();
  const { rows } = useConversations(chat);
  const own = toCandidate({ ...useProfile(chat, chat.user), user_id: chat.user });
  // As a sorted text, the groups start no new search when a message changes their order.
  const latest = rows
    .filter(row => !row.id.includes(":"))
    .slice(0, SEARCHED_GROUPS_MAX)
    .map(row => row.id);
  const groups = conversationId ? parentOf(conversationId) : latest.sort().join(" ");
  const read = useMemo(() => {
    const find = () =>
      isFrom ? findPeople(chat, word, groups.match(/\S+/g) ?? []) : findConversations(chat, word);
    return word.trim() ? async () => ({ items: await find(), next: undefined }) : undefined;
  }, [chat, isFrom, word, groups]);
  const found = usePages(read, SEARCH_DELAY_MS);

  const lower = word.toLowerCase();
  const fits = ({ id, name }: Candidate) => id === word || ` ${name.toLowerCase()}`.includes(` ${lower}`);
  const known = [...listed(rows, isFrom), ...(isFrom ? [own] : [])].filter(fits);
  const all = [...new Map([...known, ...found.items].map(one => [one.id, one])).values()];
  // An id wins over a name, because any user can take another's id as a name.
  const byId = all.filter(({ id }) => id === word);
  const byName = all.filter(({ name }) => name.toLowerCase() === lower);
  const meant = [byId, byName, all].find(some => some.length);
  const onlyId = word && !found.loading && meant?.length === 1 ? meant[0]!.id : undefined;
  useEffect(() => void (onlyId && !chosenId && choose(onlyId)), [onlyId, word]);

  const items = [...new Set([...byId, ...byName, ...all])].slice(0, SUGGESTIONS_MAX);
  return (
    <Section title={isFrom ? texts.searchFrom : texts.searchIn}>
      <List pages={{ ...found, items }} empty={texts.noResults}>
        {({ id, name, ...row }) => (
          <Row
            key={id}
            {...row}
            title={name}
            checked={id === chosenId}
            onClick={() => choose(id === chosenId ? undefined : id)}
          />
        )}
      </List>
    </Section>
  );
}
