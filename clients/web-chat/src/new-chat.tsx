import { direct } from "@carillon/client";
import { useChat } from "@carillon/client/react/components";
import { useState } from "react";
import { Dialog, Field, Form, userIds } from "./forms.tsx";
import { navigate } from "./route.ts";

export function NewChat({ onClose }: { onClose(): void }) {
  const chat = useChat();
  // A second try has the same id, so it cannot create a second group.
  const [request_id] = useState(() => crypto.getRandomValues(new Uint32Array(4)).join("-"));

  function open(id: string | undefined) {
    navigate({ id });
    onClose();
  }

  async function createGroup(field: (name: string) => string) {
    const request = { request_id, name: field("name"), member_ids: userIds(field("members")) };
    open((await chat.call("CreateConversation", request)).conversation?.conversation_id);
  }

  return (
    <Dialog title="New chat" onClose={onClose}>
      <Form className="inline" submit="Open" onSubmit={async field => open(direct(chat.user, field("user")))}>
        <Field
          label="User id"
          name="user"
          placeholder="bob"
          pattern="\s*[^\s,:]+\s*"
          required
          data-autofocus
        />
      </Form>
      <h3>Or create a group</h3>
      <Form submit="Create the group" onSubmit={createGroup}>
        <Field label="Name" name="name" required />
        <Field label="User ids of the members" name="members" placeholder="bob, carol" />
      </Form>
    </Dialog>
  );
}
