import { openChat, type Chat } from "@carillon/client";
import { signOut } from "@carillon/client/messenger";
import { useConversations } from "@carillon/client/react";
import { Avatar, ChatProvider, openRoute, useChat, type Texts } from "@carillon/client/react/components";
import { TeamChat } from "@carillon/client/react/team";
import "@carillon/client/react/styles.css";
import "@carillon/client/react/team.css";
import { createRoot } from "react-dom/client";
import { COMPANIES, PEOPLE, tenantOf } from "./people.ts";

// To Carillon, our channels are groups. These are the texts in which users would notice that first.
const TEXTS: Partial<Texts> = {
  created: actor => `${actor} created the channel`,
  leaveGroup: "Leave the channel",
  deleteGroup: "Delete the channel",
};

// Each tab has its own session, so you can be several people at once. The reload keeps a link's address.
function signIn(userId: string) {
  sessionStorage.setItem("user", userId);
  location.reload();
}

// The next person at this browser must not find the stored messages.
async function leave(chat: Chat) {
  await signOut(chat);
  sessionStorage.removeItem("user");
  location.assign("/");
}

async function fetchToken(userId: string) {
  const response = await fetch("/api/token", { method: "POST", body: userId });
  if (!response.ok) throw new Error(`the backend gave no token: HTTP ${response.status}`);
  return response.text();
}

function SignIn() {
  return (
    <main className="carillon sign-in">
      <h1>Who are you?</h1>
      {Object.entries(COMPANIES).map(([tenant, company]) => (
        <section key={tenant}>
          <h2>{company}</h2>
          {PEOPLE.filter(({ id }) => tenantOf(id) === tenant).map(({ id, name, role }) => (
            <button key={id} onClick={() => signIn(id)}>
              <b>{name}</b> {role}
            </button>
          ))}
        </section>
      ))}
    </main>
  );
}

/** The button at the end of the top bar. It also puts the number of unread messages into the tab's title. */
function Account({ id, name }: { id: string; name: string }) {
  const chat = useChat();
  const { badge } = useConversations(chat);
  return (
    <button className="account" title={name} onClick={() => leave(chat)}>
      <title>{badge ? `(${badge}) ${name}` : name}</title>
      Sign out <Avatar name={name} userId={id} />
    </button>
  );
}

const root = createRoot(document.getElementById("root")!);
const person = PEOPLE.find(({ id }) => id === sessionStorage.getItem("user"));
if (person) {
  const endpoints = [import.meta.env.VITE_CARILLON_URL];
  const chat = await openChat({ endpoints, user: person.id, token: () => fetchToken(person.id) });
  const tenant = tenantOf(person.id);
  root.render(
    <ChatProvider chat={chat} layout="flat" texts={TEXTS} onNavigate={openRoute}>
      <TeamChat title={COMPANIES[tenant]} homeId={`${tenant}.general`}>
        <Account {...person} />
      </TeamChat>
    </ChatProvider>,
  );
} else {
  root.render(<SignIn />);
}
