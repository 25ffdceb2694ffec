// The actions that several pages offer to a moderator.
//
// Each function returns the props of an `<Action>`: a button with a dialog that confirms the call. `request`
// and `command` get the values of the inputs in `children`.
//
// `command` is the equal `carillon` command, which the dialog shows. The dialog also asks for the `reason`.
// `run` replaces the single call; if it throws, the dialog stays open and shows the error.
import { call, now } from "../api.ts";
import type { Message } from "../contract/v1.ts";
import type { ActionProps } from "../ui/action.tsx";
import { ConversationName } from "../ui/blocks.tsx";
import { plural, sh } from "../ui/format.ts";
import { Written } from "./content.tsx";
import { Choice, flags, PERIODS, secondsOf } from "./parts.tsx";

/** Only ends a loop that would otherwise have no limit. */
const DELETION_CALLS_MAX = 10_000;

export const ban = (user_id: string): ActionProps<"Backend.BanUser"> => ({
  method: "Backend.BanUser",
  // The empty period gives 0 seconds, which is a ban without an end.
  request: ({ period, reason }) => ({ user_id, seconds: secondsOf(period), reason }),
  label: "Ban",
  title: `Ban ${user_id}`,
  command: ({ period }) => sh`carillon user ban ${user_id}` + flags({ for: period }),
  danger: true,
  children: (
    <>
      <p>The user's streams end, and the user cannot connect. The user sees the reason.</p>
      <Choice label="For" name="period" first="1d" options={[...PERIODS, ["", "Until reactivated"]]} />
    </>
  ),
});

export const deletion = (
  conversation_id: string,
  messages: Message[],
): ActionProps<"Moderation.DeleteMessages"> => ({
  method: "Moderation.DeleteMessages",
  request: { conversation_id, seqs: messages.map(({ seq = 0 }) => seq) },
  label: "Delete",
  title: `Delete ${plural(messages.length, "message")}`,
  danger: true,
  children: (
    <>
      <p>
        This content is deleted in <ConversationName id={conversation_id} />, for all users. Reports keep
        their copies.
      </p>
      {messages.map(({ seq, sender_id, content }) => (
        <div className="attachment" key={seq}>
          <small className="muted">
            <b>{sender_id}</b> · seq {seq}
            {content?.attachments && ` · ${plural(content.attachments.length, "attachment")}`}
          </small>
          <Written>{content?.text}</Written>
        </div>
      ))}
    </>
  ),
});

export const deletionFrom = (sender_id: string): ActionProps<"Moderation.DeleteMessages"> => ({
  method: "Moderation.DeleteMessages",
  // In the contract, a `since_ms` of 1 means all times.
  request: ({ since }) => ({ sender_id, since_ms: since === "all" ? 1 : now() - 1_000 * secondsOf(since) }),
  label: "Delete messages",
  title: `Delete the messages of ${sender_id}`,
  command: ({ since }) => sh`carillon user delete-messages ${sender_id} --since ${since}`,
  danger: true,
  // One call deletes a part. `incomplete` says that it has left out old messages, whose file in the object
  // store is lost.
  async run(request, reason) {
    let [deleted_messages, incomplete, page_token] = [0, false, undefined as string | undefined];
    for (let calls = 0; calls < DELETION_CALLS_MAX && (page_token || !calls); calls++) {
      const part = await call("Moderation.DeleteMessages", { ...request, page_token }, { reason });
      deleted_messages += part.deleted_messages ?? 0;
      incomplete ||= !!part.incomplete;
      page_token = part.next_page_token;
    }
    if (!incomplete && !page_token) return { deleted_messages };
    throw new Error(`deleted ${plural(deleted_messages, "message")}, but others remain. Use the command.`);
  },
  onDone: ({ deleted_messages }) => `Deleted ${plural(deleted_messages, "message")}`,
  children: (
    <>
      <p>The user's messages and reactions are deleted in all conversations, for all users.</p>
      <Choice label="Of the last" name="since" options={[...PERIODS, ["all", "All times"]]} />
    </>
  ),
});
