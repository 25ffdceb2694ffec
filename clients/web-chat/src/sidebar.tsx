import { useProfile, useStatus } from "@carillon/client/react";
import { Avatar, ConversationListView, Icon, IconButton, useChat } from "@carillon/client/react/components";
import { useState } from "react";
import { ICONS } from "./icons.ts";
import { NewChat } from "./new-chat.tsx";
import { PushOffer } from "./push.tsx";
import { navigate } from "./route.ts";
import { SearchResults } from "./search.tsx";
import { Settings } from "./settings.tsx";
import { describeStatus } from "./status.ts";

/** The contract's limit for a query. */
const QUERY_LENGTH_MAX = 500;

export function Sidebar({ selectedId }: { selectedId: string | undefined }) {
  const chat = useChat();
  const status = useStatus(chat);
  const profile = useProfile(chat, chat.user);
  const [query, setQuery] = useState("");
  const [archived, setArchived] = useState(false);
  const [dialog, setDialog] = useState<"new" | "settings">();
  const name = profile?.name || chat.user;
  const close = () => setDialog(undefined);
  return (
    <nav aria-label="Chats">
      <div className="bar">
        <button
          className="profile"
          aria-label="Settings"
          title="Settings"
          onClick={() => setDialog("settings")}
        >
          <Avatar name={name} picture={profile?.avatar_url} />
        </button>
        <h1 className="carillon-ellipsis">{archived ? "Archive" : name}</h1>
        <IconButton
          path={ICONS.archive}
          label="Archive"
          aria-pressed={archived}
          onClick={() => setArchived(!archived)}
        />
        <IconButton path={ICONS.compose} label="New chat" onClick={() => setDialog("new")} />
      </div>
      <label className="search">
        <Icon path={ICONS.search} />
        <input
          type="search"
          placeholder="Search"
          aria-label="Search"
          maxLength={QUERY_LENGTH_MAX}
          value={query}
          onChange={event => setQuery(event.target.value)}
        />
      </label>
      {query.trim() ? (
        <SearchResults query={query} />
      ) : (
        <ConversationListView archived={archived} selectedId={selectedId} onSelect={id => navigate({ id })} />
      )}
      <PushOffer />
      <p id="state" role="status" data-state={status.state} dir="auto">
        {describeStatus(status)}
      </p>
      {dialog === "new" && <NewChat onClose={close} />}
      {dialog === "settings" && <Settings onClose={close} />}
    </nav>
  );
}
