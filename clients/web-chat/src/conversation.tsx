// The open conversation. It loads after the list, which is all that a phone shows at first.
import { ConversationView } from "@carillon/client/react/components";
import { Header } from "./header.tsx";
import { open } from "./route.ts";

export const Conversation = ({ id, seq }: { id: string; seq?: number }) => (
  <ConversationView
    id={id}
    around={seq}
    onSelect={open}
    renderHeader={(timeline, scrollTo) => <Header timeline={timeline} scrollTo={scrollTo} />}
  />
);
