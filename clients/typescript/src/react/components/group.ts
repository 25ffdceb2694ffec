// What the components show of a group beyond its row: a title if it has no name, and its announcement.
import type { Chat } from "../../api.ts";
import { deviceOf } from "../../internals.ts";
import { remote, type RemoteView } from "../../messenger/remote.ts";
import { useShared } from "../shared.ts";
import { useView } from "../views.ts";
import { useEnvironment } from "./context.tsx";
import { useUserNames } from "./names.ts";

const TITLE_NAMES_MAX = 4;
const NO_VIEW = { subscribe: () => () => {}, getSnapshot: () => undefined };

/**
 * A small value of a group that follows its system messages. The store has a copy, so that it shows at once
 * and without a network. Unlike `openConversation`, it does not poll in a room.
 */
function openFact<Value>(
  chat: Chat,
  id: string,
  name: string,
  read: () => Promise<Value>,
): RemoteView<Value> {
  const device = deviceOf(chat);
  const key = `g ${id} ${name}`;
  return remote(chat, {
    calls: /Conversation$/,
    isChangedBy: ({ message }) => message?.conversation_id === id && message.system && !message.unlisted,
    readStored: () => device.read(records => records.untyped.get<Value>(key)),
    async read() {
      const value = await read();
      await device.write(async records => records.untyped.put(key, value));
      return value;
    },
  });
}

const openFirstMembers = (chat: Chat, id: string) =>
  openFact(chat, id, "members", async () => {
    // One of them may be the user, and one more tells that the title leaves some out.
    const { members = [] } = await chat.call("ListMembers", {
      conversation_id: id,
      page_size: TITLE_NAMES_MAX + 2,
    });
    return members.map(member => member.user_id!).filter(user => user !== chat.user);
  });

/** The id of a group, a channel or a room has no prefix. */
const groupId = (id: string | undefined) => (id && !id.includes(":") ? id : undefined);

function useFact<Value>(
  id: string | undefined,
  name: string,
  open: (chat: Chat, id: string) => RemoteView<Value>,
) {
  const view = useShared(useEnvironment().chat, name, open, [groupId(id)]);
  return useView<{ value?: Value } | undefined>(view ?? NO_VIEW)?.value;
}

/**
 * Returns the title of a group without a name: the names of its other members, or else a general text. It is
 * unset without an id, and for other kinds of conversations.
 */
export function useUnnamedTitle(id: string | undefined): string | undefined {
  const { chat, texts, formats } = useEnvironment();
  const members = useFact(id, "first members", openFirstMembers) ?? [];
  const names = useUserNames(chat, members.slice(0, TITLE_NAMES_MAX));
  if (!groupId(id)) return;
  return formats.list(members.length > names.length ? [...names, "…"] : names) || texts.unnamedGroup;
}

const openAnnouncement = (chat: Chat, id: string) =>
  openFact(chat, id, "announcement", async () => {
    const { conversation } = await chat.call("GetConversation", { conversation_id: id });
    return conversation?.announcement ?? "";
  });

export const useAnnouncement = (id: string) => useFact(id, "announcement", openAnnouncement);
