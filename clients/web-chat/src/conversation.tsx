// The open conversation. It loads after the list, which is all that a phone shows at first.
import { ConversationView, openRoute } from "@carillon/client/react/components";
import { Header } from "./header.tsx";

export function Conversation({ id, seq }: { id: string; seq?: number }) {
  return (
    <ConversationView
      id={id}
      around={seq}
      onSelect={openRoute}
      renderHeader={(timeline, scrollTo) => <Header timeline={timeline} scrollTo={scrollTo} />}
    />
  );
}
