// The dialog with the user's contacts, contact requests and blocked users, and the same commands for one
// user.
//
// `addContact` sends a request, or accepts one. `deleteContact` deletes a contact, or declines or withdraws a
// request. A control is left out if the app reserves one of its `needs` for its backend. A new request begins
// a direct conversation, so it also needs that kind.
import { useState } from "react";
import { addContact, blockUser, deleteContact, unblockUser } from "../../../messenger/index.ts";
import { useAllows, useContact, useContacts } from "../../index.ts";
import { Dialog, Tabs } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import { ICONS } from "../icons.tsx";
import { MenuButton, type Closable } from "../overlays.tsx";
import { Button, Command, useAction } from "./forms.tsx";
import { Answer } from "./joining.tsx";
import { PATHS } from "./paths.ts";
import { AddPeopleDialog } from "./people.tsx";
import type { SelectProps } from "./props.ts";
import { List, nameOf, Person } from "./rows.tsx";

/** The commands for one user, and their `feedback`. */
function useContactActions() {
  const { chat, texts } = useEnvironment();
  const { run, ask, feedback } = useAction();
  return {
    feedback,
    add: (id: string) => run(() => addContact(chat, id)),
    remove: (id: string) => run(() => deleteContact(chat, id)),
    unblock: (id: string) => run(() => unblockUser(chat, id)),
    block: (id: string, name: string) =>
      ask({ label: texts.block, text: texts.askBlock(name), action: () => blockUser(chat, id) }),
  };
}

export function ContactsDialog({ onSelect, onClose }: SelectProps & Closable) {
  const { chat, texts } = useEnvironment();
  const contacts = useContacts(chat, "contacts");
  const received = useContacts(chat, "received");
  const sent = useContacts(chat, "sent");
  const blocked = useContacts(chat, "blocked");
  const actions = useContactActions();
  const { unblock, feedback } = actions;
  const [adding, setAdding] = useState<"contact" | "block">();

  function open(user: string) {
    onClose();
    // `@ID` names the direct conversation with a user. The view only supplies its real id.
    onSelect(chat.timeline(`@${user}`).id);
  }

  const all = (
    <AllContacts {...{ contacts, sent, actions }} onAdd={() => setAdding("contact")} onOpen={open} />
  );

  const requests = (
    <List pages={received} empty={texts.noRequests}>
      {user => (
        <Person key={user.user_id} user={user}>
          <Answer
            needs={["AddContact", "DeleteContact"]}
            accept={() => addContact(chat, user.user_id)}
            decline={() => deleteContact(chat, user.user_id)}
          />
        </Person>
      )}
    </List>
  );

  const blocks = (
    <>
      <Command
        path={PATHS.block}
        needs={["BlockUser"]}
        label={texts.blockPeople}
        onClick={() => setAdding("block")}
      />
      <List pages={blocked} empty={texts.noBlocked}>
        {user => (
          <Person key={user.user_id} user={user}>
            <Button needs={["UnblockUser"]} onClick={() => unblock(user.user_id)}>
              {texts.unblock}
            </Button>
          </Person>
        )}
      </List>
    </>
  );

  // The lists have only the pages that are loaded, so this count and `listed` may be incomplete.
  const waiting = received.items.length;
  // The picker leaves out the users for whom the action would be pointless.
  const listed = adding === "block" ? blocked.items : [...contacts.items, ...sent.items, ...blocked.items];

  return (
    <Dialog title={texts.contacts} onClose={onClose}>
      <Tabs
        tabs={{
          all: [texts.contacts, all],
          requests: [waiting ? `${texts.requests} (${waiting})` : texts.requests, requests],
          blocked: [texts.blockedPeople, blocks],
        }}
      />
      {feedback}
      {adding && (
        <AddPeopleDialog
          title={adding === "block" ? texts.blockPeople : texts.addContact}
          excluded={listed.map(user => user.user_id)}
          add={users =>
            Promise.all(users.map(user => (adding === "block" ? blockUser : addContact)(chat, user)))
          }
          onClose={() => setAdding(undefined)}
        />
      )}
    </Dialog>
  );
}

interface AllContactsProps {
  contacts: ReturnType<typeof useContacts>;
  sent: ReturnType<typeof useContacts>;
  actions: ReturnType<typeof useContactActions>;
  onAdd(): void;
  onOpen(userId: string): void;
}

/** The user's contacts, followed by the requests that the user has sent. */
function AllContacts({ contacts, sent, actions: { remove, block }, onAdd, onOpen }: AllContactsProps) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  return (
    <>
      <Command
        path={PATHS.person}
        needs={["AddContact", "CONVERSATION_KIND_DIRECT"]}
        label={texts.addContact}
        onClick={onAdd}
      />
      <List pages={contacts} empty={sent.items.length ? "" : texts.noContacts}>
        {user => (
          <Person key={user.user_id} user={user} detail={user.nickname} onClick={() => onOpen(user.user_id)}>
            <MenuButton
              label={texts.actionsFor(nameOf(user))}
              items={[
                allows("DeleteContact") && {
                  label: texts.deleteContact,
                  onSelect: () => remove(user.user_id),
                },
                allows("BlockUser") && {
                  label: texts.block,
                  danger: true,
                  onSelect: () => block(user.user_id, nameOf(user)),
                },
              ].filter(item => !!item)}
            />
          </Person>
        )}
      </List>
      {sent.items.length > 0 && (
        <List pages={sent}>
          {user => (
            <Person key={user.user_id} user={user} detail={texts.requestSent}>
              <Button needs={["DeleteContact"]} onClick={() => remove(user.user_id)}>
                {texts.withdraw}
              </Button>
            </Person>
          )}
        </List>
      )}
    </>
  );
}

/** What the user can do about another one, in the details of their direct conversation. */
export function ContactCommands({ userId, name }: { userId: string; name: string }) {
  const { chat, texts } = useEnvironment();
  const contact = useContact(chat, userId).value;
  const { add, remove, block, unblock, feedback } = useContactActions();
  if (!contact) return null;
  // With a shadow block the other user notices nothing. For this user, both modes are a block.
  const isBlocked = contact.block_mode === "BLOCK_MODE_REJECT" || contact.block_mode === "BLOCK_MODE_SHADOW";
  const isReceived = contact.state === "CONTACT_STATE_REQUEST_RECEIVED";
  const isSent = contact.state === "CONTACT_STATE_REQUEST_SENT";

  return (
    <>
      {isSent || contact.state === "CONTACT_STATE_CONTACT" ? (
        <Command
          path={ICONS.close}
          needs={["DeleteContact"]}
          label={isSent ? texts.withdrawRequest : texts.deleteContact}
          onClick={() => remove(userId)}
        />
      ) : (
        !isBlocked && (
          <Command
            path={PATHS.person}
            needs={isReceived ? ["AddContact"] : ["AddContact", "CONVERSATION_KIND_DIRECT"]}
            label={isReceived ? texts.acceptRequest : texts.addContact}
            onClick={() => add(userId)}
          />
        )
      )}
      <Command
        path={PATHS.block}
        label={isBlocked ? texts.unblock : texts.block}
        danger={!isBlocked}
        needs={[isBlocked ? "UnblockUser" : "BlockUser"]}
        onClick={() => (isBlocked ? unblock(userId) : block(userId, name))}
      />
      {feedback}
    </>
  );
}
