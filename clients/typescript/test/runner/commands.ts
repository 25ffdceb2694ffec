// The commands of the runner protocol (clients/conformance/README.md), for Node.js and for a page.
import {
  openChat,
  type Chat,
  type ConversationList,
  type ConversationRow,
  type Store,
  type Timeline,
  type TimelineItem,
  type View,
} from "../../src/index.ts";
import { openFeed, type Feed } from "../../src/feed.ts";
import { sendFiles } from "../../src/messenger/index.ts";

/** A command as the driver sends it. For `send_file` the runner's process adds the file in Base64. */
export type Command = Record<string, any>;

function rowScreen({ id, title, preview, unread, mentions, pinned, draft }: ConversationRow) {
  return { id, title, preview, unread, mentions, pinned, draft };
}

function itemScreen(item: TimelineItem) {
  const { id, seq, sender, kind, text, edited, reactions, content, delivery, thread } = item;
  return {
    ...{ id, seq: seq ?? null, sender, kind, text, edited, reactions },
    attachments: (content?.attachments ?? []).map(one => Object.keys(one).find(key => key !== "fallback")),
    reply_count: thread?.replyCount ?? 0,
    delivery: delivery.state,
    reason: delivery.state === "rejected" ? delivery.reason : "",
  };
}

/** Returns the function that runs a command and prints its answer. The command `end` closes the chat. */
export function commands(print: (line: string) => void, storeIn: (directory: string) => Store | undefined) {
  let chat: Chat, list: ConversationList, feed: Feed, token: string;
  const timelines = new Map<string, Timeline>();

  function show<Snapshot>(view: View<Snapshot>, toScreen: (snapshot: Snapshot) => object) {
    const printScreen = (snapshot: Snapshot) => print(JSON.stringify(toScreen(snapshot)));
    view.subscribe(printScreen);
    printScreen(view.getSnapshot());
  }

  async function start({ endpoints, user, directory, limits = {}, ...command }: Command) {
    token = command.token;
    chat = await openChat({
      endpoints,
      preferFirst: true,
      user,
      store: storeIn(directory),
      token: token ? () => token : undefined,
      limits: {
        syncEntriesMax: limits.sync_entries_max,
        outboxEntriesMax: limits.outbox_entries_max,
        windowItemsMax: limits.window_items_max,
      },
    });
    show(chat.status, ({ state, error }) => ({ view: "status", state, reason: error?.reason ?? "" }));
    show((list = chat.conversations()), ({ rows, unreadTotal, hasMore }) => ({
      view: "list",
      rows: rows.map(rowScreen),
      unread_total: unreadTotal,
      has_more: hasMore,
    }));
  }

  function open({ conversation, around }: Command) {
    timelines.get(conversation)?.close();
    const timeline = chat.timeline(conversation, { around });
    timelines.set(conversation, timeline);
    show(timeline, ({ items, hasOlder, hasNewer, typing }) => ({
      view: "timeline",
      conversation,
      has_older: hasOlder,
      has_newer: hasNewer,
      typing,
      items: items.map(itemScreen),
    }));
  }

  function showFeed() {
    show((feed = openFeed(chat)), ({ items, hasOlder, hasNewer }) => ({
      view: "feed",
      has_older: hasOlder,
      has_newer: hasNewer,
      items: items.map(itemScreen),
    }));
  }

  function run(command: Command): unknown {
    const { op, text, seq, reaction, id } = command;
    const timeline = timelines.get(command.conversation)!;
    const handlers: Record<string, () => unknown> = {
      start: () => start(command),
      end: () => chat?.close(),
      set_token: () => void (token = command.token),
      suspend: () => chat.suspend(),
      resume: () => chat.resume(),
      load_more: () => list.loadMore(),
      open_feed: showFeed,
      load_older_posts: () => feed.loadOlder(),
      jump_to_newest_posts: () => feed.jumpToNewest(),
      reload_feed: () => feed.reload(),
      post: async () => ({ id: await feed.post(text) }),
      follow: async () => ({ state: (await feed.follow(command.user)) ? "following" : "requested" }),
      unfollow: () => feed.unfollow(command.user),
      open: () => open(command),
      close: () => timeline.close(),
      load_older: () => timeline.loadOlder(),
      load_newer: () => timeline.loadNewer(),
      send: async () => ({ id: await timeline.send(text, { replyTo: command.reply_to }) }),
      async send_file() {
        const bytes = Uint8Array.from(atob(command.base64), byte => byte.charCodeAt(0));
        const file = new File([bytes], command.path.split("/").at(-1), { type: command.mime_type });
        return { id: await sendFiles(chat, timeline.id, [file], { text }) };
      },
      edit: () => timeline.edit(seq, text),
      delete: () => timeline.delete(seq),
      react: () => timeline.react(seq, reaction),
      unreact: () => timeline.unreact(seq, reaction),
      mark_read: () => timeline.markRead(),
      set_draft: () => timeline.setDraft(text),
      set_typing: () => timeline.setTyping(),
      retry: () => timeline.retry(id),
      discard: () => timeline.discard(id),
    };
    return handlers[op]!();
  }

  return async (command: Command) => {
    try {
      const ok = (await run(command)) ?? {};
      if (command.op !== "end") print(JSON.stringify({ ok }));
    } catch (error) {
      print(
        JSON.stringify({
          error: { reason: (error as Command).reason ?? "RUNNER_FAILED", message: String(error) },
        }),
      );
    }
  };
}
