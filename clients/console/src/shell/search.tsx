// One box that opens a user, a conversation, a message, a node or a shard.
//
// It makes no call: it guesses from the form of the text, and offers a link for each meaning.
// `may` tells whether the signed-in user may call a method, so no link leads to a view that would fail.
import { SearchIcon } from "lucide-react";
import { useEffect, useRef, useState, type KeyboardEvent as ReactKeyboardEvent } from "react";
import { useMay, type Method } from "../api.ts";
import { href, navigate, to } from "../location.ts";

interface Target {
  kind: string;
  name: string;
  href: string;
}

/** The views that a text can name, the most likely first. Ids are not looked up: their pages do that. */
function targets(text: string, may: (method: Method) => boolean): Target[] {
  const found: Target[] = [];
  const add = (method: Method, kind: string, name: string, href: string) =>
    may(method) && found.push({ kind, name, href });
  // "node 2", "shard-7", or "2", which can be both.
  const [, word, number] = /^(node|shard)?[ -]?(\d{1,9})$/i.exec(text.toLowerCase()) ?? [];
  if (number && word !== "shard") add("Admin.ListNodes", "Node", number, to.node(+number));
  if (number && word !== "node") add("Admin.ListShards", "Shard", number, to.shard(+number));
  // A message by its position: "team 42", "team#42" or "team, seq 42", and optionally "for bob".
  const [, conversation, seq, user] =
    /^(\S+?)(?:,? seq | ?#| )(\d{1,15})(?:,? (?:for )?(\S+))?$/.exec(text) ?? [];
  if (conversation) {
    const name = `${conversation}, seq ${seq}${user ? `, for ${user}` : ""}`;
    add("Backend.ExplainDelivery", "Message", name, to.message(conversation, Number(seq), user));
  }
  // A user id has no space, "," or "/". It may have a ":", but these prefixes mean conversations.
  if (/^[^\s,/]+$/.test(text) && !/^(posts|broadcast):/.test(text)) {
    add("Backend.InspectUser", "User", text, to.user(text));
  }
  // The id of a group, or one with the prefix of another kind of conversation.
  if (/^([\w.-]+|(direct|support|posts|broadcast):\S+)$/.test(text)) {
    add("Backend.InspectConversation", "Conversation", text, to.conversation(text));
  }
  if (text) {
    add("Backend.SearchGroups", "Groups named", text, href("conversations", undefined, { q: text }));
    add("Backend.SearchUsers", "Users named", text, href("users", undefined, { q: text }));
  }
  return found;
}

export function Search() {
  const may = useMay();
  const [text, setText] = useState("");
  const input = useRef<HTMLInputElement>(null);

  useEffect(() => {
    const focus = (event: KeyboardEvent) => {
      if (event.key !== "/" || (event.target as Element).matches("input, textarea, select")) return;
      event.preventDefault();
      input.current?.focus();
    };
    addEventListener("keydown", focus);
    return () => removeEventListener("keydown", focus);
  }, []);

  const examples = [
    may("Backend.InspectUser") && "a user, a conversation, team 42",
    may("Admin.ListNodes") && "node 2, shard 7",
  ].filter(Boolean);
  if (!examples.length) return <div className="search" />;
  const found = targets(text.trim(), may);
  const close = () => {
    setText("");
    document.querySelector("main")?.focus({ preventScroll: true });
  };

  function onKeyDown(event: ReactKeyboardEvent) {
    const stops = [...event.currentTarget.querySelectorAll<HTMLElement>("input, a")];
    const at = stops.indexOf(event.target as HTMLElement);
    // Stop 0 is the input, where the first link counts as selected. So the arrows skip stop 1.
    if (event.key === "ArrowDown") stops[Math.max(1, at) + 1]?.focus();
    else if (event.key === "ArrowUp") stops[at > 2 ? at - 1 : 0]?.focus();
    else if (event.key === "Enter" && !at && !event.nativeEvent.isComposing) stops[1]?.click();
    else if (event.key === "Escape") close();
    else return;
    event.preventDefault();
  }

  return (
    <search className="search" onKeyDown={onKeyDown}>
      <label>
        <SearchIcon />
        <input
          ref={input}
          aria-label="Search"
          autoComplete="off"
          autoCapitalize="off"
          spellCheck={false}
          placeholder={`Go to ${examples.join(", ")}`}
          value={text}
          onChange={event => setText(event.target.value)}
        />
        <kbd aria-hidden>/</kbd>
      </label>
      {/* Safari gives a clicked link no focus, which would close the list before the click. */}
      <div aria-live="polite" onMouseDown={event => event.preventDefault()}>
        {found.map(({ kind, name, href }) => (
          <a key={kind} href={href} onClick={event => (event.preventDefault(), navigate(href), close())}>
            <span className="muted">{kind}</span> {name}
          </a>
        ))}
        {text && !found.length && <p className="muted">Type an id, such as {examples.join(", ")}.</p>}
      </div>
    </search>
  );
}
