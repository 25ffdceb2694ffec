import type { CarillonError, contract, ConversationRow, StateUpdate } from "@carillon/client";
import { useMembers, useStatus } from "@carillon/client/react";
import { Avatar, IconButton, ReportDialog, useChat } from "@carillon/client/react/components";
import { useState } from "react";
import { ErrorLine, reportError } from "./errors.tsx";
import { Dialog, Field, Form, PictureField, Switch, useAction, userIds } from "./forms.tsx";
import { ICONS } from "./icons.ts";
import { navigate } from "./route.ts";
import { BAN_SECONDS, Duration, Rules } from "./rules.tsx";

const ROLES: Partial<Record<contract.MemberRole, string>> = {
  MEMBER_ROLE_OWNER: "Owner",
  MEMBER_ROLE_ADMIN: "Admin",
};

export function Details({
  row,
  otherId,
  group,
  onClose,
}: {
  row: ConversationRow;
  /** The other user of a direct conversation. */
  otherId: string | undefined;
  group: contract.Conversation | undefined;
  onClose(): void;
}) {
  const chat = useChat();
  const { archived, notifications } = row.summary.state ?? {};
  const update = (change: StateUpdate) => chat.updateConversationState(row.id, change).catch(reportError);
  const [isReporting, setIsReporting] = useState(false);
  const canReport = useStatus(chat).features.includes("moderation") && otherId !== chat.user;
  if (isReporting) {
    const subject = otherId ? { userId: otherId } : { conversationId: row.id };
    return <ReportDialog subject={subject} onClose={onClose} />;
  }
  return (
    <Dialog title={row.title} onClose={onClose}>
      <div>
        <Switch label="Pin to the top" on={row.pinned} onChange={pinned => update({ pinned })} />
        <Switch
          label="Mute notifications"
          on={notifications?.level === "NOTIFICATION_LEVEL_NONE"}
          onChange={on => update({ notifications: on ? { level: "NOTIFICATION_LEVEL_NONE" } : {} })}
        />
        <Switch label="Archive" on={archived} onChange={archived => update({ archived })} />
      </div>
      {!otherId && <Group row={row} group={group} />}
      {canReport && (
        <button className="carillon-link-button danger" onClick={() => setIsReporting(true)}>
          {otherId ? "Report the user" : "Report the group"}
        </button>
      )}
    </Dialog>
  );
}

function Group({ row, group }: { row: ConversationRow; group: contract.Conversation | undefined }) {
  const chat = useChat();
  const conversation_id = row.id;
  const members = useMembers(chat, conversation_id);
  const { run, error } = useAction();
  const moderates = members.items.some(({ user_id, role }) => user_id === chat.user && role && role in ROLES);
  const update = (update: contract.ConversationUpdate) =>
    chat.call("UpdateConversation", { conversation_id, update });
  const hidesMembers = (members.error as CarillonError | undefined)?.reason === "INSUFFICIENT_ROLE";
  const [banSeconds, setBanSeconds] = useState(BAN_SECONDS[0]!);
  const remove = (id: string, ban_seconds?: number) =>
    chat.call("RemoveMembers", { conversation_id, member_ids: [id], ban_seconds });

  async function add(field: (name: string) => string, form: HTMLFormElement) {
    await chat.call("AddMembers", { conversation_id, member_ids: userIds(field("members")) });
    form.reset();
    members.reload();
  }

  return (
    <>
      <h3>Members</h3>
      <ul className="members">
        {members.items.map(({ user_id, role, profile }) => {
          const name = profile?.name || user_id;
          return (
            <li key={user_id}>
              <Avatar name={name} picture={profile?.avatar_url} />
              <bdi className="carillon-ellipsis">{name}</bdi>
              <small>{role && ROLES[role]}</small>
              {moderates && user_id !== chat.user && (
                <IconButton
                  path={ICONS.close}
                  label={`Remove ${name}`}
                  onClick={() => run(() => remove(user_id, banSeconds).then(members.reload))}
                />
              )}
            </li>
          );
        })}
      </ul>
      {members.hasMore && (
        <button className="carillon-link-button" onClick={members.loadMore}>
          Show more
        </button>
      )}
      {moderates && (
        <Duration label="Ban removed members" values={BAN_SECONDS} now={banSeconds} onPick={setBanSeconds} />
      )}
      <ErrorLine error={error ?? (hidesMembers ? undefined : members.error)} />
      {hidesMembers ? (
        <p>Only admins see the members.</p>
      ) : (
        <Form className="inline" submit="Add" onSubmit={add}>
          <Field label="User ids to add" name="members" placeholder="carol, dave" required />
        </Form>
      )}
      {moderates && (
        <>
          <h3>Group</h3>
          <PictureField name={row.title} picture={row.picture} save={avatar_url => update({ avatar_url })} />
          <Form className="inline" submit="Rename" onSubmit={field => update({ name: field("name") })}>
            <Field label="Name" name="name" defaultValue={row.summary.name} required />
          </Form>
          {group && <Rules group={group} update={update} />}
        </>
      )}
      <button
        className="carillon-link-button danger"
        onClick={() =>
          confirm(`Leave ${row.title}?`) && run(() => remove(chat.user).then(() => navigate({})))
        }
      >
        Leave the group
      </button>
    </>
  );
}
