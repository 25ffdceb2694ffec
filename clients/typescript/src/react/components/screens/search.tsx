// The results of a search: conversations whose names match, and messages, called hits. An empty query turns a
// search off. The search of messages is an optional feature of the cluster, and an app may reserve it for its
// backend.
import { useMemo } from "react";
import type { SearchHit } from "../../../contract.ts";
import { useAllows, useConversationSearch, useSearch, useStatus } from "../../index.ts";
import { useEnvironment } from "../context.tsx";
import { useLibrary } from "../hooks.ts";
import { useUserNames } from "../names.ts";
import { ELEMENTS, MARKDOWN_VIEW } from "../text.tsx";
import { QUERY_LENGTH_MAX, Section } from "./forms.tsx";
import { useOperators } from "./operators.tsx";
import type { SearchResultsProps, SelectProps } from "./props.ts";
import { List, Row, useTitle } from "./rows.tsx";
import { snippetParts } from "./snippet.ts";

export function SearchResults({ query, conversationId, suggestions, onSelect }: SearchResultsProps) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  const { features } = useStatus(chat);
  // Before the first connection no feature is known. The search is tried then, so that its error is shown.
  const searchesMessages = allows("Search") && (features.includes("search") || !features.length);
  const operators = useOperators(searchesMessages ? query : "", conversationId);
  const hits = useSearch(chat, operators.query, { conversationId });
  // Names are not searched within one conversation, or for a query that the cluster would reject as too long.
  const searchesNames = !conversationId && !suggestions && query.length <= QUERY_LENGTH_MAX;
  const matches = useConversationSearch(chat, searchesNames ? query : "");
  // A match is a group with a name, or a direct conversation with the user `other`. Without any, the section
  // is shown only if it is the sole one, so that it can say "no results".
  const hasMatches = matches.items.length > 0;

  return (
    <div className="carillon carillon-results" dir={texts.dir}>
      {operators.suggestions}
      {suggestions}
      {!suggestions && (hasMatches || !searchesMessages) && (
        <Section title={texts.conversations}>
          <List pages={matches} empty={texts.noResults}>
            {({ conversation: { conversation_id: id = "", name, avatar_url } = {}, other }) => (
              <Row
                key={id}
                title={name || other?.name || other?.user_id || id}
                userId={name ? undefined : other?.user_id}
                picture={avatar_url || other?.avatar_url}
                onClick={() => onSelect(id)}
              />
            )}
          </List>
        </Section>
      )}
      {searchesMessages && (
        <Section title={texts.messages}>
          <List pages={hits} empty={texts.noResults}>
            {hit => (
              <Hit
                key={`${hit.message?.conversation_id} ${hit.message?.seq}`}
                hit={hit}
                onSelect={onSelect}
              />
            )}
          </List>
        </Section>
      )}
    </div>
  );
}

function Hit({ hit, onSelect }: { hit: SearchHit } & SelectProps) {
  const { chat, texts, formats } = useEnvironment();
  const { conversation_id: id = "", seq, sender_id: sender, sent_at_ms } = hit.message ?? {};
  const [name] = useUserNames(chat, sender ? [sender] : []);
  const detail = (
    <>
      {name && (
        <>
          <bdi>{sender === chat.user ? texts.you : name}</bdi>:{" "}
        </>
      )}
      <Snippet hit={hit} />
    </>
  );
  return (
    <Row
      {...useTitle(id)}
      tag={formats.recent(sent_at_ms ?? NaN)}
      detail={detail}
      onClick={() => onSelect(id, seq)}
    />
  );
}

function Snippet({ hit }: { hit: SearchHit }) {
  const view = useLibrary(MARKDOWN_VIEW, Boolean(hit.message?.content?.markdown));
  const parts = useMemo(() => snippetParts(hit, view?.plainText ?? String), [hit, view]);
  return parts.map(({ text, isMatch, emphasis }, index) => {
    const Styled = (emphasis && ELEMENTS[emphasis]) || "span";
    return <Styled key={index}>{isMatch ? <mark>{text}</mark> : text}</Styled>;
  });
}
