// The dialogs about sent messages.
//
// They list the pinned messages, forward messages, and show who has read a message or reacted to it.
import { useRef, useState } from "react";
import type { TimelineItem } from "../../../api.ts";
import { forwardMessages, unpinMessage } from "../../../messenger/index.ts";
import {
  useConversations,
  useConversationSearch,
  usePermissions,
  usePins,
  useReactionUsers,
  useReaders,
} from "../../index.ts";
import { Dialog } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import { otherUser } from "../direct.ts";
import { IconButton, ICONS } from "../icons.tsx";
import { Form, SearchField, Section, useAction } from "./forms.tsx";
import type { ForwardDialogProps, MessageInfoDialogProps, PinsDialogProps } from "./props.ts";
import { List, Person, Row, toggled } from "./rows.tsx";
import { Summary } from "../text.tsx";

/** Each target reads its permissions, so the list grows by this many. */
const TARGETS_STEP = 10;

export function PinsDialog({ id, onSelect, onClose }: PinsDialogProps) {
  const { chat, texts, formats } = useEnvironment();
  const may = usePermissions(chat, id);
  const { run, feedback } = useAction();
  return (
    <Dialog title={texts.pinnedMessages} onClose={onClose}>
      <List pages={usePins(chat, id)} empty={texts.noPins}>
        {({ item }) => (
          <Row
            key={item.id}
            title={item.senderName}
            userId={item.sender}
            picture={item.senderPicture}
            tag={formats.recent(item.sentAtMs)}
            detail={<Summary content={item.content} />}
            // Only a message that the cluster has stored can be pinned, so it has a `seq`.
            onClick={onSelect && (() => (onClose(), onSelect(item.seq!)))}
          >
            {may.message(item).pin && (
              <IconButton
                path={ICONS.close}
                label={texts.removePin}
                onClick={() => run(() => unpinMessage(chat, id, item.seq!))}
              />
            )}
          </Row>
        )}
      </List>
      {feedback}
    </Dialog>
  );
}

export function ForwardDialog({ items, onClose }: ForwardDialogProps) {
  const { chat, texts } = useEnvironment();
  const [query, setQuery] = useState("");
  const [selected, setSelected] = useState<string[]>([]);
  const [count, setCount] = useState(TARGETS_STEP);
  const list = useConversations(chat);
  const found = useConversationSearch(chat, query);
  // A second try after a failure skips the conversations that have the messages.
  const done = useRef(new Set<string>()).current;

  async function forward() {
    for (const id of selected) {
      if (!done.has(id)) await forwardMessages(chat, id, [...items]);
      done.add(id);
    }
    onClose();
  }

  // The targets are the search's matches, or without a query the user's list without its threads.
  const matches = found.items.map(({ conversation: { conversation_id: id = "", ...group } = {}, other }) => ({
    id,
    title: group.name || other?.name || other?.user_id || id,
    picture: group.avatar_url || other?.avatar_url,
    name: group.name,
  }));
  const source = query.trim()
    ? { ...found, items: matches }
    : {
        ...found,
        ...list,
        items: list.rows.filter(row => !row.root).map(row => ({ ...row, name: row.summary.name })),
      };

  // The dialog shows `count` of the source's items, and loads a further page only when these run out.
  const pages = {
    ...source,
    items: source.items.slice(0, count) as typeof matches,
    hasMore: source.hasMore || source.items.length > count,
    loadMore() {
      setCount(count + TARGETS_STEP);
      if (source.items.length < count + TARGETS_STEP) source.loadMore();
    },
  };

  return (
    <Dialog title={texts.forward} onClose={onClose}>
      <Form submit={texts.forward} disabled={!selected.length} onSubmit={forward}>
        <div className="carillon-stack carillon-picker">
          <SearchField label={texts.findConversations} value={query} onChange={setQuery} />
          <List pages={pages} empty={texts.noResults}>
            {({ id, title, picture, name }) => (
              <Target
                key={id}
                {...{ id, title, picture }}
                unnamedId={name ? undefined : id}
                userId={otherUser(id, chat.user)}
                checked={selected.includes(id)}
                onClick={() => setSelected(toggled(selected, id))}
              />
            )}
          </List>
        </div>
      </Form>
    </Dialog>
  );
}

/** A conversation, unless the user cannot write to it. A selected one stays, so that it can be deselected. */
function Target({ id, ...row }: { id: string } & Parameters<typeof Row>[0]) {
  return (usePermissions(useEnvironment().chat, id).send || row.checked) && <Row {...row} />;
}

export function MessageInfoDialog({ conversationId: id, item, onClose }: MessageInfoDialogProps) {
  const { chat, texts } = useEnvironment();
  const { listReactions, listReaders } = usePermissions(chat, id).message(item);
  const readers = useReaders(chat, id, listReaders ? item.seq : undefined);
  const others = readers.items.filter(user => user.user_id !== item.sender);
  return (
    <Dialog title={texts.messageInfo} onClose={onClose}>
      <p className="carillon-announcement" dir="auto">
        <Summary content={item.content} />
      </p>
      {listReactions &&
        item.reactions.map(({ reaction }) => <Reactors key={reaction} {...{ id, item, reaction }} />)}
      {listReaders && (
        <Section title={texts.readers}>
          <List pages={{ ...readers, items: others }} empty={texts.noReaders}>
            {user => <Person key={user.user_id} user={user} />}
          </List>
        </Section>
      )}
    </Dialog>
  );
}

function Reactors({ id, item, reaction }: { id: string; item: TimelineItem; reaction: string }) {
  const { chat, formats } = useEnvironment();
  return (
    <Section title={reaction}>
      <List pages={useReactionUsers(chat, id, item.seq, reaction)}>
        {user => <Person key={user.user_id} user={user} tag={formats.recent(user.reacted_at_ms ?? NaN)} />}
      </List>
    </Section>
  );
}
