// The left side of the web chat. It keeps only the query, the choice of the archive and the open dialog. The
// selected conversation is in the page's address, which `open` changes.
import { useContacts, useInvitations, useProfile, useStatus } from "@carillon/client/react";
import {
  Avatar,
  ContactsDialog,
  ConversationListView,
  Icon,
  IconButton,
  InvitationList,
  MenuButton,
  NewChatDialog,
  ScheduledDialog,
  SearchResults,
  useChat,
  useRoute,
} from "@carillon/client/react/components";
import { useState } from "react";
import { ICONS } from "./icons.ts";
import { useTexts } from "./language.ts";
import { PushOffer } from "./push.tsx";
import { Settings } from "./settings.tsx";
import { describeStatus } from "./status.ts";

/** The contract's limit for a query. */
const QUERY_LENGTH_MAX = 500;

/** The side with the conversation list: the user's bar, the search, and the state of the connection. */
export function Sidebar({ selectedId }: { selectedId: string | undefined }) {
  const chat = useChat();
  const texts = useTexts();
  const { open } = useRoute();
  const status = useStatus(chat);
  const profile = useProfile(chat, chat.user);
  // The list of invitations loads the code of all dialogs, so it waits until there are some.
  const isInvited = useInvitations(chat).items.length > 0;
  const requests = useContacts(chat, "received").items.length;
  const [query, setQuery] = useState("");
  const [archived, setArchived] = useState(false);
  const [dialog, setDialog] = useState<"new" | "settings" | "contacts" | "scheduled">();
  const name = profile?.name || chat.user;
  const close = () => setDialog(undefined);

  return (
    <nav aria-label={texts.chats}>
      <div className="bar">
        {archived ? (
          <IconButton path={ICONS.back} directed label={texts.chats} onClick={() => setArchived(false)} />
        ) : (
          <button
            className="profile"
            aria-label={texts.settings}
            title={texts.settings}
            onClick={() => setDialog("settings")}
          >
            <Avatar name={name} userId={chat.user} picture={profile?.avatar_url} />
          </button>
        )}
        <h1 className="carillon-ellipsis">{archived ? texts.archive : name}</h1>
        <IconButton
          path={ICONS.contacts}
          label={requests ? `${texts.contacts} (${requests})` : texts.contacts}
          data-news={requests > 0}
          onClick={() => setDialog("contacts")}
        />
        <IconButton path={ICONS.compose} label={texts.newChat} onClick={() => setDialog("new")} />
        <MenuButton
          label={texts.menu}
          items={[
            { label: texts.archive, path: ICONS.archive, onSelect: () => setArchived(true) },
            { label: texts.scheduledMessages, path: ICONS.clock, onSelect: () => setDialog("scheduled") },
            { label: texts.settings, path: ICONS.settings, onSelect: () => setDialog("settings") },
          ]}
        />
      </div>
      <label className="search">
        <Icon path={ICONS.search} />
        <input
          type="search"
          placeholder={texts.search}
          aria-label={texts.search}
          maxLength={QUERY_LENGTH_MAX}
          value={query}
          onChange={event => setQuery(event.target.value)}
        />
      </label>
      {query.trim() ? (
        <SearchResults query={query} onSelect={open} />
      ) : (
        <>
          {isInvited && !archived && <InvitationList onSelect={open} />}
          <ConversationListView archived={archived} selectedId={selectedId} onSelect={id => open(id)} />
        </>
      )}
      <PushOffer />
      <p id="state" role="status" data-state={status.state}>
        {describeStatus(status, texts)}
      </p>
      {dialog === "new" && <NewChatDialog onSelect={open} onClose={close} />}
      {dialog === "contacts" && <ContactsDialog onSelect={open} onClose={close} />}
      {dialog === "scheduled" && <ScheduledDialog onClose={close} />}
      {dialog === "settings" && <Settings onClose={close} />}
    </nav>
  );
}
