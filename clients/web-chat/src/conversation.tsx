// The open conversation. It loads after the list, which is all that a phone shows at first.
import { ConversationView } from "@carillon/client/react/components";
import { Header } from "./header.tsx";

export const Conversation = ({ id, seq }: { id: string; seq?: number }) => (
  <ConversationView
    id={id}
    around={seq}
    renderHeader={(timeline, scrollTo) => <Header timeline={timeline} scrollTo={scrollTo} />}
  />
);
