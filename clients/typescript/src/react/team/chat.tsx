// The whole team chat. The page's address names what is open, so links, a reload and Back work.
import { useEffect, useRef, useState, type ReactNode, type SyntheticEvent } from "react";
import { useChat } from "../components/context.tsx";
import { ConversationView } from "../components/conversation.tsx";
import { isTouchScreen } from "../components/hooks.ts";
import { Icon } from "../components/icons.tsx";
import { ConversationListView } from "../components/list.tsx";
import { EmptyState } from "../components/parts.tsx";
import { openRoute, useRoute } from "../components/route.ts";
import { JoinDialog } from "../components/screens.tsx";
import { useStatus } from "../views.ts";
import { WithThreadButton } from "./actions.tsx";
import { ChannelBrowser, PeopleView } from "./deferred.ts";
import { Bar, TeamHeader } from "./header.tsx";
import { TeamSearchResults } from "./search.tsx";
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
  const pane = useRef<HTMLDivElement>(null);
  const sidebar = useRef<HTMLElement>(null);
  const isOpen = Boolean(id ?? view);

  useEffect(() => {
    if (homeId && !location.hash && pane.current!.checkVisibility())
      open(homeId, undefined, { replace: true });
  }, [homeId, open]);

  // Keyboard users continue in what has opened. While they search, the focus stays in the field.
  useEffect(() => {
    const focused = document.activeElement!;
    if (view === "search" ? focused.closest("[role=search]") : isOpen && pane.current!.contains(focused))
      return;
    const composer = isTouchScreen() ? null : pane.current!.querySelector<HTMLElement>(".carillon-input");
    (composer ?? (isOpen ? pane : sidebar).current!).focus({ preventScroll: true });
  }, [id, view, isOpen]);

  function search(text: string) {
    setQuery(text);
    if (view !== "search") openView("search");
  }

  function goToResults(event: SyntheticEvent) {
    event.preventDefault();
    search(query);
    pane.current!.focus();
  }

  return (
    <main className="carillon carillon-team" dir={texts.dir} data-open={view ?? (id && "conversation")}>
      <header>
        <h1 className="carillon-ellipsis">{title}</h1>
        <form role="search" onSubmit={goToResults}>
          <Icon path={PATHS.search} />
          <input
            type="search"
            autoComplete="off"
            aria-label={texts.searchAll}
            placeholder={texts.searchAll}
            value={query}
            onChange={event => search(event.target.value)}
          />
        </form>
        <div>{children}</div>
        {state === "offline" && <p role="alert">{texts.offline}</p>}
        {state === "closed" && error && <p role="alert">{texts.error(error)}</p>}
      </header>
      <nav ref={sidebar} tabIndex={-1} aria-label={texts.conversations}>
        <TeamSidebar selectedId={id} view={view} onSelect={open} onView={openView} />
        <TeamShortcuts selectedId={id} onSelect={open} />
      </nav>
      <div ref={pane} className="carillon-team-pane" tabIndex={-1}>
        {id && (
          <WithThreadButton>
            <ConversationView
              id={id}
              around={seq}
              onSelect={open}
              renderHeader={timeline => <TeamHeader timeline={timeline} onSelect={open} />}
            />
          </WithThreadButton>
        )}
        {view && <View key={view} view={view} query={query} />}
        {!isOpen && <EmptyState kind="conversations" text={texts.chooseChannel} />}
      </div>
      {invitation && (
        <JoinDialog
          {...invitation}
          onSelect={open}
          onClose={() => open(undefined, undefined, { replace: true })}
        />
      )}
    </main>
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
