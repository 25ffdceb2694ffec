// Lets the user pick people, for a new conversation, a group or the contacts. The cluster has no list of all
// users. So the candidates are the contacts, the partners of direct conversations, searchable users, and a
// typed id.
import { useState } from "react";
import {
  useAllows,
  useContacts,
  useConversations,
  useConversationSearch,
  useProfile,
  useProfileSearch,
} from "../../index.ts";
import { Dialog } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import { Icon, ICONS } from "../icons.tsx";
import { useUserNames } from "../names.ts";
import type { Closable } from "../overlays.tsx";
import { Form, SearchField } from "./forms.tsx";
import type { PeoplePickerProps } from "./props.ts";
import { List, nameOf, Person, toggled, type User } from "./rows.tsx";

/** A user's id, as in docs/chat/ids.md: up to 128 visible ASCII characters, without `,` and `/`. */
const USER_ID = /^(?:(?![,/])[!-~]){1,128}$/;

/** The people whom the user knows, then those whom the cluster finds. */
function useCandidates(query: string) {
  const { chat } = useEnvironment();
  const allows = useAllows(chat);
  const contacts = useContacts(chat, "contacts");
  // Rows with a `root` are threads, which would repeat the user of their conversation.
  const rows = useConversations(chat).rows.filter(row => !row.root);
  const conversations = useConversationSearch(chat, query);
  // An app may reserve the search for its backend. The picker then passes no query to it.
  const profiles = useProfileSearch(chat, allows("SearchProfiles") ? query : "");
  const loading = query ? profiles.loading || conversations.loading : contacts.loading;
  // Users need no profile and need not be searchable, so a whole id is a candidate, too.
  const typedId = !loading && USER_ID.test(query) ? query : undefined;
  const typed = useProfile(chat, typedId);

  const usersOf = (all: readonly User["profile"][]) =>
    all.flatMap((profile): User[] => (profile?.user_id ? [{ user_id: profile.user_id, profile }] : []));
  const matches = (user: User) => nameOf(user).toLowerCase().includes(query.toLowerCase());
  const users = [
    ...[...contacts.items, ...usersOf(rows.map(row => row.summary.other_user))].filter(matches),
    ...usersOf([...conversations.items.map(match => match.other), ...profiles.items]),
  ];
  // Most words are valid ids. So the typed one is offered only if it has a name, or nothing else matches.
  if (typedId && (typed?.name || !users.length)) users.push({ user_id: typedId, profile: typed });
  // A user from several sources keeps the first position, and gets the last profile.
  const items = [...new Map(users.map(user => [user.user_id, user])).values()];
  // `loadMore`, `hasMore` and the error are those of the main source.
  return { ...(query ? profiles : contacts), loading, items };
}

export function PeoplePicker({ selected, onChange, excluded = [] }: PeoplePickerProps) {
  const { chat, texts } = useEnvironment();
  const [query, setQuery] = useState("");
  const candidates = useCandidates(query.trim());
  const names = useUserNames(chat, selected ?? []);
  const items = candidates.items.filter(
    ({ user_id, profile }) => user_id !== chat.user && !excluded.includes(user_id) && !profile?.deleted,
  );
  const pick = (id: string) => onChange(toggled(selected ?? [], id));

  return (
    <div className="carillon carillon-stack carillon-picker" dir={texts.dir}>
      <SearchField
        label={texts.findPeople}
        value={query}
        onChange={setQuery}
        onEnter={() => query.trim() && items[0] && pick(items[0].user_id)}
      />
      {Boolean(selected?.length) && (
        <div className="carillon-chips">
          {selected?.map((id, index) => (
            <button
              key={id}
              type="button"
              aria-label={texts.removeName(names[index]!)}
              onClick={() => pick(id)}
            >
              <bdi className="carillon-ellipsis">{names[index]}</bdi>
              <Icon path={ICONS.close} />
            </button>
          ))}
        </div>
      )}
      <List pages={{ ...candidates, items }} empty={query.trim() ? texts.noResults : texts.findPeopleHint}>
        {user => (
          <Person
            key={user.user_id}
            user={user}
            detail={user.profile?.name ? user.user_id : texts.userId}
            checked={selected?.includes(user.user_id)}
            onClick={() => pick(user.user_id)}
          />
        )}
      </List>
    </div>
  );
}

interface AddPeopleProps extends Closable {
  title: string;
  excluded: readonly string[];
  add(userIds: string[]): Promise<unknown>;
}

export function AddPeopleDialog({ title, excluded, add, onClose }: AddPeopleProps) {
  const { texts } = useEnvironment();
  const [selected, setSelected] = useState<string[]>([]);
  return (
    <Dialog title={title} onClose={onClose}>
      <Form submit={texts.add} disabled={!selected.length} onSubmit={() => add(selected).then(onClose)}>
        <PeoplePicker selected={selected} onChange={setSelected} excluded={excluded} />
      </Form>
    </Dialog>
  );
}
