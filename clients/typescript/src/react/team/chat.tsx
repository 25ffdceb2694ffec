// The whole team chat. The page's address names what is open, so links, a reload and Back work.
import { useEffect, useRef, useState, type ReactNode } from "react";
import { useChat } from "../components/context.tsx";
import { ConversationView } from "../components/conversation.tsx";
import { Icon } from "../components/icons.tsx";
import { ConversationListView } from "../components/list.tsx";
import { EmptyState } from "../components/parts.tsx";
import { openRoute, useRoute } from "../components/route.ts";
import { JoinDialog } from "../components/screens.tsx";
import { useStatus } from "../views.ts";
import { ChannelBrowser, PeopleView, TeamSearchResults } from "./deferred.ts";
import { Bar, TeamHeader } from "./header.tsx";
import { TeamShortcuts } from "./shortcuts.tsx";
import { TeamSidebar } from "./sidebar.tsx";
import { PATHS } from "./symbols.tsx";
import { useTeamTexts } from "./texts.ts";
import { openView, useOpenView, type TeamView } from "./view.ts";

export interface TeamChatProps {
  /** The name of the team. */
  title: string;
  /** The conversation that opens at the start, if the address names none and the sidebar stays visible. */
  homeId?: string;
  /** Your own buttons at the end of the top bar, such as a menu to sign out. */
  children?: ReactNode;
}

/**
 * A top bar with the search, the sidebar, and the open conversation or view. It fills its parent. In a space
 * under 44rem the last two take turns.
 */
export function TeamChat({ title, homeId, children }: TeamChatProps) {
  const texts = useTeamTexts();
  const { id, seq, invitation, open } = useRoute();
  const view = useOpenView();
  const [query, setQuery] = useState("");
  const { state, error } = useStatus(useChat());
  const main = useRef<HTMLElement>(null);
  const sidebar = useRef<HTMLElement>(null);
  const isOpen = Boolean(id ?? view);

  useEffect(() => {
    if (homeId && !location.hash && main.current!.checkVisibility())
      open(homeId, undefined, { replace: true });
  }, [homeId, open]);

  // The focused element may have left the page, or be hidden now. Keyboard users continue in what shows instead.
  useEffect(() => {
    const focused = document.activeElement!;
    if (focused === document.body || !focused.checkVisibility()) (isOpen ? main : sidebar).current!.focus();
  }, [id, view, isOpen]);

  return (
    <div className="carillon carillon-team" dir={texts.dir} data-open={view ?? (id && "conversation")}>
      <header>
        <h1 className="carillon-ellipsis">{title}</h1>
        <form
          role="search"
          onSubmit={event => (event.preventDefault(), openView("search"), main.current!.focus())}
        >
          <Icon path={PATHS.search} />
          <input
            type="search"
            autoComplete="off"
            aria-label={texts.searchAll}
            placeholder={texts.searchAll}
            value={query}
            onChange={({ target }) => (setQuery(target.value), openView("search"))}
          />
        </form>
        <div>{children}</div>
        {(state === "offline" || error) && (
          <p role="alert">{error?.reason ? texts.error(error) : texts.offline}</p>
        )}
      </header>
      <nav ref={sidebar} tabIndex={-1} aria-label={texts.conversations}>
        <TeamSidebar selectedId={id} view={view} onSelect={open} onView={openView} />
        <TeamShortcuts selectedId={id} onSelect={open} />
      </nav>
      <main ref={main} tabIndex={-1}>
        {id && (
          <ConversationView
            id={id}
            around={seq}
            onSelect={open}
            renderHeader={timeline => <TeamHeader timeline={timeline} onSelect={open} />}
          />
        )}
        {view && <View key={view} view={view} query={query} />}
        {!isOpen && <EmptyState kind="conversations" text={texts.chooseChannel} />}
      </main>
      {invitation && (
        <JoinDialog
          {...invitation}
          onSelect={open}
          onClose={() => open(undefined, undefined, { replace: true })}
        />
      )}
    </div>
  );
}

function View({ view, query }: { view: TeamView; query: string }) {
  const texts = useTeamTexts();
  const [title, content] = {
    threads: [
      texts.threads,
      <ConversationListView filter="threads" emptyText={texts.noThreads} onSelect={id => openRoute(id)} />,
    ],
    mentions: [
      texts.mentions,
      <ConversationListView
        filter="mentions"
        emptyText={texts.noMentions}
        onSelect={(id, row) => openRoute(id, row.summary.state?.next_mention_seq)}
      />,
    ],
    people: [texts.people, <PeopleView onSelect={openRoute} />],
    channels: [texts.browseChannels, <ChannelBrowser onSelect={openRoute} />],
    search: [texts.searchAll, <TeamSearchResults query={query} onSelect={openRoute} />],
  }[view];
  return (
    <>
      <Bar onBack={openRoute}>
        <h2>{title}</h2>
      </Bar>
      {content}
    </>
  );
}
