"use client";
import { signOut } from "@carillon/client/messenger";
import { ConversationListView, ConversationView, DefaultMessage, DefaultMessageActions } from "@carillon/client/react/components";
import { BubbleContent, useChat, type MessageActionsProps, type MessageProps } from "@carillon/client/react/components";
import { useState } from "react";
import { logOut } from "./login";

export const Message = (props: MessageProps) => (
  <DefaultMessage {...props}>
    <div className="acme-bubble" style={{ padding: 8, border: "2px solid teal", borderRadius: 4 }}>
      <BubbleContent {...props} />
    </div>
  </DefaultMessage>
);

export const MessageActions = (props: MessageActionsProps) => (
  <DefaultMessageActions {...props}>
    {props.commands.startReport && <button onClick={props.commands.startReport}>Report</button>}
  </DefaultMessageActions>
);

export function Messenger() {
  const chat = useChat();
  const [id, setId] = useState(chat.user === "bob" ? "@alice" : "@bob");
  return (
    <main style={{ display: "grid", grid: "auto minmax(0, 1fr) / minmax(0, 1fr) minmax(0, 3fr)", height: "100dvh" }}>
      <button style={{ gridColumn: "1 / 3" }} onClick={() => signOut(chat).finally(logOut)}>Log out {chat.user}</button>
      <ConversationListView selectedId={chat.timeline(id).id} onSelect={setId} />
      <ConversationView id={id} />
    </main>
  );
}
