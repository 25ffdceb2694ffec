// The dialog that starts a conversation: with a person, in a new group, or in a public one. `allows` is false
// for the calls and kinds that the app reserves for its backend, and their tabs are left out.
import { useState } from "react";
import { randomId } from "../../../ids.ts";
import { createConversation, joinConversation } from "../../../messenger/index.ts";
import { useAllows, usePublicGroupSearch } from "../../index.ts";
import { Dialog, Tabs } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import type { Closable } from "../overlays.tsx";
import { Button, Field, Form, NAME_LENGTH_MAX, SearchField, textOf, useAction } from "./forms.tsx";
import { PeoplePicker } from "./people.tsx";
import type { SelectProps } from "./props.ts";
import { List, Row } from "./rows.tsx";

const GROUP_KINDS = ["CONVERSATION_KIND_GROUP", "CONVERSATION_KIND_CHANNEL"] as const;

export function NewChatDialog({ onSelect, onClose }: SelectProps & Closable) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  const mayCreate = GROUP_KINDS.some(kind => allows("CreateConversation", kind));
  // A direct conversation needs no call: its first message creates it. `@id` expands to its full id.
  const picker = <PeoplePicker onChange={([id]) => open(chat.timeline(`@${id}`).id)} />;
  function open(id: string) {
    onClose();
    onSelect(id);
  }
  return (
    <Dialog title={texts.newChat} onClose={onClose}>
      <Tabs
        tabs={{
          person: allows("CONVERSATION_KIND_DIRECT") && [texts.person, picker],
          group: mayCreate && [texts.newGroup, <NewGroup onSelect={open} />],
          discover: allows("SearchPublicGroups") && [texts.publicGroups, <PublicGroups onSelect={open} />],
        }}
      />
    </Dialog>
  );
}

function NewGroup({ onSelect }: SelectProps) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  const kinds = GROUP_KINDS.filter(kind => allows(kind));
  const [memberIds, setMemberIds] = useState<string[]>([]);
  // A second try has the same id, so it cannot create a second group.
  const [requestId] = useState(randomId);
  async function create(fields: FormData) {
    // The switch exists only if both kinds are allowed. Otherwise `kinds[0]` is the allowed one.
    const kind = fields.has("channel") ? "CONVERSATION_KIND_CHANNEL" : kinds[0];
    onSelect(
      (await createConversation(chat, { requestId, name: textOf(fields, "name"), memberIds, kind })).id,
    );
  }
  return (
    <Form submit={texts.create} onSubmit={create}>
      <Field label={texts.groupName} name="name" maxLength={NAME_LENGTH_MAX} required />
      {kinds.length > 1 && (
        <label className="carillon-setting">
          {texts.asChannel}
          <input type="checkbox" role="switch" name="channel" />
        </label>
      )}
      <PeoplePicker selected={memberIds} onChange={setMemberIds} />
    </Form>
  );
}

function PublicGroups({ onSelect }: SelectProps) {
  const { chat, texts } = useEnvironment();
  const [query, setQuery] = useState("");
  const { run, busy, feedback } = useAction();
  const join = (id: string) => run(() => joinConversation(chat, id).then(() => onSelect(id)));
  return (
    <>
      <SearchField label={texts.findGroups} value={query} onChange={setQuery} />
      {feedback}
      <List pages={usePublicGroupSearch(chat, query)} empty={texts.noResults}>
        {({ conversation_id: id = "", name, avatar_url, member_count = 0 }) => (
          <Row
            key={id}
            title={name || texts.unnamedGroup}
            picture={avatar_url}
            detail={texts.memberCount(member_count)}
          >
            <Button needs={["JoinConversation"]} busy={busy} onClick={() => join(id)}>
              {texts.join}
            </Button>
          </Row>
        )}
      </List>
    </>
  );
}
