// Shows a conversation with the components, and counts what that costs.
import { createRoot } from "react-dom/client";
import { ChatProvider, ConversationView } from "../../src/react/components/index.ts";

declare global {
  var room: typeof page;
}

const page = {
  transactions: 0,
  /** The time from each key to the next frame. */
  keysMs: [] as number[],

  show(endpoint: string, user: string, id: string) {
    const { transaction } = IDBDatabase.prototype;
    IDBDatabase.prototype.transaction = function (this: IDBDatabase, ...args: [string]) {
      page.transactions++;
      return transaction.apply(this, args);
    };
    addEventListener("keydown", ({ timeStamp }) =>
      requestAnimationFrame(() => page.keysMs.push(performance.now() - timeStamp)),
    );
    createRoot(document.body.appendChild(document.createElement("div"))).render(
      <ChatProvider user={user} endpoints={[endpoint]}>
        <div style={{ height: 600 }}>
          <ConversationView id={id} />
        </div>
      </ChatProvider>,
    );
  },

  /** The number in brackets of the lowest message on the screen. */
  lowest() {
    const { bottom } = document.querySelector(".carillon-scroller")!.getBoundingClientRect();
    const shown = [...document.querySelectorAll("article")].findLast(
      one => one.getBoundingClientRect().top < bottom,
    );
    return Number(/\[(\d+)\]/.exec(shown?.textContent ?? "")?.[1]);
  },
};
globalThis.room = page;
