// An agent's conversation, in the SDK's components. The parts here leave out what an agent may not do.
//
// An agent is a person who answers customers on the page Support. Of the actions on a message, the agent gets
// only Reply and Edit. Attachments use the console's own view, which loads nothing from other hosts.
import type { Chat, contract } from "@carillon/client";
import { useMediaUrl } from "@carillon/client/react";
import { ChatProvider, DefaultMessage, type MessageProps } from "@carillon/client/react/components";
import { Pencil, Reply } from "lucide-react";
import { useMemo, type ReactNode } from "react";
import { AttachmentView, UploadsContext, type Uploads } from "./content.tsx";

interface Commands {
  reply?(): void;
  edit?(): void;
}

// None of them opens a menu, a dialog or the emoji picker, whose code build.mjs leaves out.
const PRESENTATION = {
  renderAttachment: (attachment: contract.Attachment) => <AttachmentView attachment={attachment} />,
  parts: {
    ComposerButtons: () => null,
    Message: (props: MessageProps) => (
      <DefaultMessage {...props} commands={{ ...props.commands, showSender: undefined }} />
    ),
    MessageActions: ({ commands: { reply, edit } }: { commands: Commands }) => (
      <>
        {reply && (
          <button className="carillon-icon-button" aria-label="Reply" onClick={reply}>
            <Reply />
          </button>
        )}
        {edit && (
          <button className="carillon-icon-button" aria-label="Edit" onClick={edit}>
            <Pencil />
          </button>
        )}
      </>
    ),
  },
};

/** Provides the chat to its children. They read uploads as the agent's user, not as a moderator. */
export function AgentChat({ chat, children }: { chat: Chat; children: ReactNode }) {
  const uploads = useMemo(
    (): Uploads => ({ useUrl: address => ({ url: useMediaUrl(chat, address) }) }),
    [chat],
  );
  return (
    <ChatProvider chat={chat} {...PRESENTATION}>
      <UploadsContext value={uploads}>{children}</UploadsContext>
    </ChatProvider>
  );
}
