import type { contract } from "@carillon/client";
import { useConversationSearch, useProfile, useSearch } from "@carillon/client/react";
import { Avatar, useChat } from "@carillon/client/react/components";
import { ErrorLine } from "./errors.tsx";
import { navigate } from "./route.ts";

const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });
/** The contract's limit for a search by name. */
const NAME_LENGTH_MAX = 100;

export function SearchResults({ query }: { query: string }) {
  const { items, loading, error, hasMore, loadMore } = useSearch(useChat(), query);
  const conversations = useConversationSearch(useChat(), query.length <= NAME_LENGTH_MAX ? query : "");
  const isEmpty = !items.length && !hasMore && !error;
  return (
    <div className="results">
      {conversations.items.map(match => (
        <Match key={match.conversation?.conversation_id} match={match} />
      ))}
      {items.map(hit => (
        <Hit key={`${hit.message?.conversation_id} ${hit.message?.seq}`} hit={hit} />
      ))}
      <ErrorLine error={error} />
      <p role="status">{loading ? "Searching…" : isEmpty && "No messages match."}</p>
      {hasMore && !loading && (
        <button className="carillon-link-button" onClick={loadMore}>
          Show more
        </button>
      )}
    </div>
  );
}

function Match({ match: { conversation, other } }: { match: contract.ConversationMatch }) {
  const id = conversation?.conversation_id;
  const name = conversation?.name || other?.name || other?.user_id || id || "";
  return (
    <button className="match" onClick={() => navigate({ id })}>
      <Avatar name={name} picture={conversation?.avatar_url || other?.avatar_url} />
      <bdi className="carillon-row-title carillon-ellipsis">{name}</bdi>
    </button>
  );
}

function Hit({ hit }: { hit: contract.SearchHit }) {
  const { conversation_id: id, seq, sender_id = "", sent_at_ms } = hit.message ?? {};
  const sender = useProfile(useChat(), sender_id);
  const name = sender?.name || sender_id;
  return (
    <button className="hit" onClick={() => navigate({ id, seq })}>
      <Avatar name={name} picture={sender?.avatar_url} />
      <span className="carillon-row-lines">
        <span className="carillon-row-line">
          <bdi className="carillon-row-title carillon-ellipsis">{name}</bdi>
          <time>{DATE.format(sent_at_ms)}</time>
        </span>
        <span dir="auto">{highlight(hit)}</span>
      </span>
    </button>
  );
}

/** Marks the matches in the snippet. Their ranges count bytes of UTF-8. */
function highlight({ snippet, ranges = [] }: contract.SearchHit) {
  const bytes = new TextEncoder().encode(snippet);
  const borders = [0, ...ranges.flatMap(({ start = 0, end = 0 }) => [start, end])];
  return borders.map((start, index) => {
    const part = new TextDecoder().decode(bytes.subarray(start, borders[index + 1]));
    return index % 2 ? <mark key={index}>{part}</mark> : part;
  });
}
