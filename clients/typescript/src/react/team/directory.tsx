// The lists of a team's people and channels, and the dialog that adds a channel.
import { useRef, useState } from "react";
import { direct, randomId } from "../../ids.ts";
import { createConversation, joinConversation } from "../../messenger/index.ts";
import { Dialog } from "../components/ariakit.tsx";
import { useChat } from "../components/context.tsx";
import { findGroups } from "../components/group-links.ts";
import { isTouchScreen } from "../components/hooks.ts";
import type { Closable } from "../components/overlays.tsx";
import { Button, Field, Form, NAME_LENGTH_MAX } from "../components/screens/forms.tsx";
import { SearchField, textOf, useAction } from "../components/screens/forms.tsx";
import { PeoplePicker } from "../components/screens/people.tsx";
import type { SelectProps } from "../components/screens/props.ts";
import { List, Row } from "../components/screens/rows.tsx";
import { useProfileSearch, usePublicGroupSearch } from "../pages.ts";
import { useStatus } from "../views.ts";
import { useAllRows } from "./rows.ts";
import { ChannelSymbol, PersonSymbol } from "./symbols.tsx";
import { useTeamTexts } from "./texts.ts";

/** The cluster lists in no order. A search keeps the cluster's order, which has the best match first. */
const byName = <Item extends { name?: string }>(items: readonly Item[], query: string) =>
  query.trim() ? items : [...items].sort((one, other) => (one.name ?? "").localeCompare(other.name ?? ""));

/** On a touch screen the keyboard would cover the list. */
function focusField(view: HTMLElement | null) {
  if (!isTouchScreen()) view?.querySelector("input")!.focus();
}

export function PeopleView({ onSelect }: SelectProps) {
  const chat = useChat();
  const texts = useTeamTexts();
  const [query, setQuery] = useState("");
  const people = useProfileSearch(chat, query, { all: useStatus(chat).features.includes("directory") });
  return (
    <div ref={focusField} className="carillon carillon-results carillon-stack" dir={texts.dir}>
      <SearchField label={texts.findPeople} value={query} onChange={setQuery} />
      <List
        pages={{ ...people, items: byName(people.items, query) }}
        empty={query ? texts.noResults : texts.findPeopleHint}
      >
        {({ user_id: id = "", name = id, avatar_url, status }) => (
          <Row
            key={id}
            title={name}
            userId={id}
            icon={<PersonSymbol userId={id} name={name} picture={avatar_url} />}
            tag={id === chat.user ? texts.you : undefined}
            detail={status?.text}
            onClick={() => onSelect(direct(chat.user, id))}
          />
        )}
      </List>
    </div>
  );
}

export function ChannelBrowser({ onSelect }: SelectProps) {
  const chat = useChat();
  const texts = useTeamTexts();
  const [query, setQuery] = useState("");
  const channels = usePublicGroupSearch(chat, query);
  const joined = new Set(
    [...useAllRows("withoutThreads"), ...useAllRows("withoutThreads", true)].map(row => row.id),
  );
  const { run, busy, feedback } = useAction();
  const join = (id: string) => run(() => joinConversation(chat, id).then(() => onSelect(id)));
  return (
    <div ref={focusField} className="carillon carillon-results carillon-stack" dir={texts.dir}>
      <SearchField label={texts.findChannels} value={query} onChange={setQuery} />
      {feedback}
      <List pages={{ ...channels, items: byName(channels.items, query) }} empty={texts.noResults}>
        {({ conversation_id: id = "", name, member_count = 0 }) => (
          <Row
            key={id}
            title={name || texts.unnamedGroup}
            icon={<ChannelSymbol />}
            detail={texts.memberCount(member_count)}
            onClick={() => onSelect(id)}
          >
            {joined.has(id) ? (
              <small>{texts.joinedChannel}</small>
            ) : (
              <Button needs={["JoinConversation"]} busy={busy} onClick={() => join(id)}>
                {texts.join}
              </Button>
            )}
          </Row>
        )}
      </List>
    </div>
  );
}

export function NewChannelDialog({ onSelect, onClose }: SelectProps & Closable) {
  const chat = useChat();
  const texts = useTeamTexts();
  const [memberIds, setMemberIds] = useState<string[]>([]);
  // A second try has the same id, so it cannot create a second channel.
  const [requestId] = useState(randomId);
  const nameField = useRef<HTMLInputElement>(null);
  async function create(fields: FormData) {
    const name = textOf(fields, "name");
    // The cluster allows equal names, but `#name` could then link to either channel.
    const others = await findGroups(chat, name);
    if (others.some(other => other.name.toLowerCase() === name.toLowerCase())) {
      nameField.current?.setCustomValidity(texts.channelNameTaken);
      return void nameField.current?.reportValidity();
    }
    const { id } = await createConversation(chat, {
      requestId,
      memberIds,
      name,
      update: {
        join_rule: fields.has("private") ? "JOIN_RULE_INVITE" : "JOIN_RULE_PUBLIC",
        history_visibility: "HISTORY_VISIBILITY_FROM_START",
      },
    });
    onClose();
    onSelect(id);
  }
  return (
    <Dialog title={texts.newChannel} onClose={onClose}>
      <Form submit={texts.create} onSubmit={create}>
        <Field
          ref={nameField}
          onInput={event => event.currentTarget.setCustomValidity("")}
          label={texts.channelName}
          name="name"
          maxLength={NAME_LENGTH_MAX}
          required
          data-autofocus
        />
        <label className="carillon-setting">
          {texts.makePrivate}
          <input type="checkbox" role="switch" name="private" />
        </label>
        <PeoplePicker selected={memberIds} onChange={setMemberIds} />
      </Form>
    </Dialog>
  );
}
