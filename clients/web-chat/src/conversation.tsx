// The open conversation. It loads after the list, which is all that a phone shows at first.
import { ConversationView, type TimelineHandle } from "@carillon/client/react/components";
import { useEffect, useRef } from "react";
import { Header } from "./header.tsx";
import { open, routeEvents } from "./route.ts";

export function Conversation({ id, seq }: { id: string; seq?: number }) {
  const view = useRef<TimelineHandle>(null);
  // A second click on a search hit changes no property, so it needs the command.
  useEffect(() => {
    const jump = () => seq && view.current?.scrollTo(seq);
    routeEvents.addEventListener("repeat", jump);
    return () => routeEvents.removeEventListener("repeat", jump);
  }, [seq]);

  return (
    <ConversationView
      ref={view}
      id={id}
      around={seq}
      onSelect={open}
      renderHeader={(timeline, scrollTo) => <Header timeline={timeline} scrollTo={scrollTo} />}
    />
  );
}
