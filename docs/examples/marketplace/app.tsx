import { openChat, type ConversationRow } from "@carillon/client";
import { useConversations } from "@carillon/client/react";
import { ChatProvider, ConversationView, DetailsDialog, type Texts } from "@carillon/client/react/components";
import "@carillon/client/react/styles.css";
import * as Dialog from "@radix-ui/react-dialog";
import { useState } from "react";
import { createRoot } from "react-dom/client";
import { PRODUCTS, SELLER } from "./products.ts";

const user = new URLSearchParams(location.search).get("as") ?? "bob";
const chat = await openChat({ endpoints: [import.meta.env.VITE_CARILLON_URL], user });
const statusOf = (order: ConversationRow) => order.summary.attributes?.status;
const unreadOf = (order: ConversationRow) => order.unread + order.unreadReplies;
const texts: Partial<Texts> = { attributesChanged: (_, { status }) => `The order is now ${status}` };

async function askShop(action: "buy" | "ship", id: string) {
  const response = await fetch(`/api/${action}`, { method: "POST", body: JSON.stringify({ user, id }) });
  if (!response.ok) throw new Error(await response.text());
  return response.text();
}

function Drawer({ order, open }: { order: ConversationRow; open: (id?: string) => void }) {
  const [hasDetails, setHasDetails] = useState(false);
  return (
    <Dialog.Root open onOpenChange={() => open()}>
      <Dialog.Portal>
        <Dialog.Overlay className="overlay" />
        <Dialog.Content className="drawer" aria-describedby={undefined}>
          <header className="line">
            <Dialog.Title>{order.title}</Dialog.Title>
            <span className="status">{statusOf(order)}</span>
            {user === SELLER && statusOf(order) === "paid" && (
              <button onClick={() => askShop("ship", order.id).catch(alert)}>Ship</button>
            )}
            <button onClick={() => setHasDetails(true)}>Details</button>
            <Dialog.Close>Close</Dialog.Close>
          </header>
          <ConversationView id={order.id} />
          {hasDetails && <DetailsDialog id={order.id} onSelect={open} onClose={() => setHasDetails(false)} />}
        </Dialog.Content>
      </Dialog.Portal>
    </Dialog.Root>
  );
}

function Shop() {
  const [archived, setArchived] = useState(false);
  const { rows, hasMore, loadMore } = useConversations(chat, { archived, filter: "withoutThreads" });
  const orders = rows.filter(statusOf); // a user's notes are a conversation, too
  const [openId, open] = useState<string>();
  const opened = orders.find(({ id }) => id === openId);
  function showOrder(id: string) {
    setArchived(false);
    open(id);
  }
  function switchList() {
    setArchived(!archived);
    open(undefined);
  }
  return (
    <main>
      <h1>Flea market</h1>
      {PRODUCTS.map(({ id, name, price }) => (
        <p key={id} className="line">
          <b>{name}</b> {price}
          {user !== SELLER && <button onClick={() => askShop("buy", id).then(showOrder, alert)}>Buy</button>}
        </p>
      ))}
      <h2>{archived ? "Archived orders" : "Your orders"}</h2>
      {orders.map(order => (
        <p key={order.id} className="line order">
          <b>{order.title}</b>
          <span className="status">{statusOf(order)}</span>
          <button onClick={() => open(order.id)}>Chat{unreadOf(order) > 0 && ` (${unreadOf(order)})`}</button>
        </p>
      ))}
      {hasMore && <button onClick={() => loadMore()}>Older orders</button>}
      <button onClick={switchList}>{archived ? "Back" : "Show the archive"}</button>
      {opened && <Drawer order={opened} open={open} />}
    </main>
  );
}

createRoot(document.getElementById("root")!).render(
  <ChatProvider chat={chat} texts={texts}>
    <Shop />
  </ChatProvider>,
);
