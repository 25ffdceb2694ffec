// The dialog about one conversation, with the tabs overview, members and settings. `may` has the user's
// permissions there, and `allows` says whether the app leaves a call to users instead of its backend. The row
// is the conversation's entry in the user's list. A direct conversation has an `otherId` and no `group`.
import { useRef, useState } from "react";
import type { ConversationRow, StateUpdate } from "../../../api.ts";
import type { Conversation, ConversationUpdate, GroupPermission, JoinRule } from "../../../contract.ts";
import {
  deleteConversation,
  leaveConversation,
  updateConversation,
  type Permissions,
} from "../../../messenger/index.ts";
import { useAllows, useConversation, usePermissions, useStatus, useTimeline } from "../../index.ts";
import { Dialog, Tabs } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import { describeSize } from "../size.ts";
import { otherUser } from "../direct.ts";
import { useUnnamedTitle } from "../group.ts";
import { ICONS } from "../icons.tsx";
import { ContactCommands } from "./contacts.tsx";
import {
  Choice,
  Command,
  Field,
  Form,
  NAME_LENGTH_MAX,
  PictureField,
  Section,
  Switch,
  textOf,
  useAction,
} from "./forms.tsx";
import { InviteLink, JoinRequestList, SentInvitations } from "./joining.tsx";
import { MemberList } from "./members.tsx";
import { PinsDialog } from "./messages.tsx";
import { PATHS } from "./paths.ts";
import type { DetailsDialogProps } from "./props.ts";
import { ReportDialog } from "./report.tsx";
import { Identity, useTitle } from "./rows.tsx";
import { ScheduledDialog } from "./schedule.tsx";

/** The offered waits between two messages of a member. 0 turns slow mode off. */
const SLOW_MODE_SECONDS = [0, 10, 30, 60, 300, 3_600, 21_600];
/** At three bytes a character, an announcement still fits in the contract's 4,096 bytes. */
const ANNOUNCEMENT_LENGTH_MAX = 1_365;

export function DetailsDialog({ id, pageUrl, onSelect, onLeft, onClose }: DetailsDialogProps) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  const { row } = useTimeline(chat, id);
  const otherId = otherUser(id, chat.user);
  const group = useConversation(chat, otherId ? undefined : id).value;
  const may = usePermissions(chat, id);
  const named = useTitle(id);
  // The row is stored, so it names the conversation without a network, too.
  const { title: known, picture } = row ?? named;
  // The cluster does not tell a former member the group's name.
  const isOutside = may.sendDenied === "not_member";
  // A title that equals the id means that no name is known.
  const unnamed = useUnnamedTitle(row ? (row.summary.name ? undefined : id) : named.unnamedId);
  const title = isOutside && known === id ? texts.formerGroup : (unnamed ?? known);
  // In a user's notes to themselves, the other user is this one.
  const canReport = useStatus(chat).features.includes("moderation") && otherId !== chat.user;
  const [dialog, setDialog] = useState<"pins" | "scheduled" | "reporting">();
  const { ask, feedback } = useAction();
  const back = () => setDialog(undefined);

  function open(id: string, seq?: number) {
    onClose();
    onSelect(id, seq);
  }

  const overview = (
    <>
      {group?.announcement && (
        <p className="carillon-announcement" dir="auto">
          {group.announcement}
        </p>
      )}
      {row && !isOutside && allows("UpdateConversationState") && <OwnState row={row} />}
      {otherId && row && may.send && allows("UpdateConversation") && <DirectThreads id={id} />}
      <div className="carillon-section">
        {row && !isOutside && (
          <Command path={ICONS.pin} label={texts.pinnedMessages} onClick={() => setDialog("pins")} />
        )}
        <Command path={ICONS.clock} label={texts.scheduledMessages} onClick={() => setDialog("scheduled")} />
        {otherId && otherId !== chat.user && <ContactCommands userId={otherId} name={title} />}
        {canReport && allows("CreateReport") && (
          <Command
            path={ICONS.flag}
            label={otherId ? texts.reportUser : texts.reportConversation}
            danger
            onClick={() => setDialog("reporting")}
          />
        )}
        <ExitCommands {...{ id, title, may, ask }} onDone={() => (onClose(), onLeft?.())} />
      </div>
    </>
  );

  const members = (
    <>
      <JoinRequestList id={id} />
      <InviteLink id={id} pageUrl={pageUrl} />
      {may.addMembers && <SentInvitations id={id} />}
      <MemberList id={id} onSelect={open} />
    </>
  );

  const requests = may.addMembers && group?.join_requests;

  return (
    <Dialog title={texts.details} onClose={onClose}>
      <Identity
        name={title}
        userId={otherId}
        picture={picture}
        detail={group ? describeSize(group, texts) : otherId}
      />
      <Tabs
        tabs={{
          overview: [texts.overview, overview],
          members: !!group &&
            may.listMembers && [requests ? `${texts.members} (+${requests})` : texts.members, members],
          settings: !!group &&
            may.changeSettings && [texts.settings, <GroupSettings id={id} group={group} />],
        }}
      />
      {feedback}
      {dialog === "pins" && <PinsDialog id={id} onSelect={seq => open(id, seq)} onClose={back} />}
      {dialog === "scheduled" && <ScheduledDialog id={id} onClose={back} />}
      {dialog === "reporting" && (
        <ReportDialog subject={otherId ? { userId: otherId } : { conversationId: id }} onClose={back} />
      )}
    </Dialog>
  );
}

interface ExitCommandsProps {
  id: string;
  title: string;
  may: Permissions;
  ask: ReturnType<typeof useAction>["ask"];
  onDone(): void;
}

/** Leaves or deletes the group, after the user has confirmed it. */
function ExitCommands({ id, title, may, ask, onDone }: ExitCommandsProps) {
  const { chat, texts } = useEnvironment();
  const confirm = (label: string, text: string, call: typeof leaveConversation) => () =>
    ask({ label, text, action: () => call(chat, id).then(onDone) });
  return (
    <>
      {may.leave && (
        <Command
          path={PATHS.leave}
          label={texts.leaveGroup}
          danger
          onClick={confirm(texts.leaveGroup, texts.askLeave(title), leaveConversation)}
        />
      )}
      {may.deleteConversation && (
        <Command
          path={ICONS.delete}
          label={texts.deleteGroup}
          danger
          onClick={confirm(texts.deleteGroup, texts.askDeleteGroup(title), deleteConversation)}
        />
      )}
    </>
  );
}

/** The settings of a conversation that only this user has. */
function OwnState({ row }: { row: ConversationRow }) {
  const { chat, texts } = useEnvironment();
  const { archived = false } = row.summary.state ?? {};
  const update = (change: StateUpdate) => chat.updateConversationState(row.id, change);
  return (
    <div>
      <Switch label={texts.pinToTop} value={row.pinned} save={pinned => update({ pinned })} />
      <Switch
        label={texts.muteNotifications}
        value={row.muted}
        save={on => update({ notifications: on ? { level: "NOTIFICATION_LEVEL_NONE" } : {} })}
      />
      <Switch
        label={texts.markUnread}
        value={row.markedUnread}
        save={marked_unread => update({ marked_unread })}
      />
      <Switch label={texts.archiveConversation} value={archived} save={archived => update({ archived })} />
    </div>
  );
}

/** Whether the cluster has threads, and the app has not turned them off. */
function useHasThreads() {
  const { chat } = useEnvironment();
  const allows = useAllows(chat);
  return useStatus(chat).features.includes("threads") && allows("CONVERSATION_KIND_THREAD");
}

/** Each user of a direct conversation can turn its threads off. */
function DirectThreads({ id }: { id: string }) {
  const { chat, texts } = useEnvironment();
  const rule = useConversation(chat, useHasThreads() ? id : undefined).value?.reply_permission;
  const save = (on: boolean) =>
    updateConversation(chat, id, {
      reply_permission: on ? "GROUP_PERMISSION_EVERYONE" : "GROUP_PERMISSION_NOBODY",
    });
  return rule && <Switch label={texts.mayReply} value={rule !== "GROUP_PERMISSION_NOBODY"} save={save} />;
}

/** A preview needs the history from the start, so turning it on sets that, too. */
function PreviewSetting({
  group,
  update,
}: {
  group: Conversation;
  update(change: ConversationUpdate): Promise<unknown>;
}) {
  const { chat, texts } = useEnvironment();
  if (!useStatus(chat).features.includes("directory") || group.kind === "CONVERSATION_KIND_ROOM") return null;
  const history_visibility = "HISTORY_VISIBILITY_FROM_START";
  const hasHistory = group.history_visibility === history_visibility;
  return (
    <>
      <Switch
        label={texts.allowPreview}
        value={Boolean(group.allow_preview) && hasHistory}
        save={allow_preview =>
          update({ allow_preview, ...(allow_preview && !hasHistory && { history_visibility }) })
        }
      />
      {!hasHistory && <small className="carillon-hint">{texts.previewShowsHistory}</small>}
    </>
  );
}

function GroupSettings({ id, group }: { id: string; group: Conversation }) {
  const { chat, texts, formats } = useEnvironment();
  const update = (update: ConversationUpdate) => updateConversation(chat, id, update);
  const { name, announcement, avatar_url, slow_mode_s = 0, join_rule = "JOIN_RULE_INVITE" } = group;
  const hasThreads = useHasThreads();
  const isChannel = group.kind === "CONVERSATION_KIND_CHANNEL";
  // The fields keep their first values, so an untouched one must not undo another admin's change.
  const saved = useRef({ name, announcement });

  async function save(fields: FormData) {
    const changed = (["name", "announcement"] as const).filter(
      key => textOf(fields, key) !== (saved.current[key] ?? ""),
    );
    const change = Object.fromEntries(changed.map(key => [key, textOf(fields, key)]));
    if (changed.length) await update(change);
    Object.assign(saved.current, change);
  }

  const onlyAdmins = (label: string, rule: keyof ConversationUpdate & `${string}_permission`) => (
    <Switch
      label={label}
      value={group[rule] === "GROUP_PERMISSION_ADMINS"}
      save={on => update({ [rule]: on ? "GROUP_PERMISSION_ADMINS" : "GROUP_PERMISSION_EVERYONE" })}
    />
  );

  // The choices for slow mode include the present value, which another client may have set.
  // `reply_permission` is unset if the group can have no threads.
  return (
    <>
      <PictureField
        name={name || texts.unnamedGroup}
        picture={avatar_url}
        save={avatar_url => update({ avatar_url })}
      />
      <Form submit={texts.save} done={texts.saved} onSubmit={save}>
        <Field label={texts.groupName} name="name" defaultValue={name} maxLength={NAME_LENGTH_MAX} required />
        <label className="carillon-field">
          {texts.announcement}
          <textarea
            name="announcement"
            dir="auto"
            defaultValue={announcement}
            maxLength={ANNOUNCEMENT_LENGTH_MAX}
          />
        </label>
      </Form>
      <div className="carillon-section">
        <Choice<JoinRule>
          label={texts.whoJoins}
          value={join_rule}
          options={[
            ["JOIN_RULE_INVITE", texts.joinByInvitation],
            ["JOIN_RULE_ON_REQUEST", texts.joinOnRequest],
            ["JOIN_RULE_PUBLIC", texts.everyone],
          ]}
          save={join_rule => update({ join_rule })}
        />
        {join_rule === "JOIN_RULE_PUBLIC" && <PreviewSetting group={group} update={update} />}
        {hasThreads && group.reply_permission && (
          <Choice<GroupPermission>
            label={isChannel ? texts.mayComment : texts.mayReply}
            value={group.reply_permission}
            options={[
              ["GROUP_PERMISSION_EVERYONE", texts.everyone],
              ["GROUP_PERMISSION_ADMINS", texts.admins],
              ["GROUP_PERMISSION_NOBODY", texts.nobody],
            ]}
            save={reply_permission => update({ reply_permission })}
          />
        )}
        <Choice
          label={texts.slowModeSetting}
          value={String(slow_mode_s)}
          options={[...new Set([...SLOW_MODE_SECONDS, slow_mode_s])].map(seconds => [
            String(seconds),
            seconds ? formats.duration(seconds) : texts.off,
          ])}
          save={seconds => update({ slow_mode_s: Number(seconds) })}
        />
      </div>
      <Section title={texts.onlyAdmins}>
        {onlyAdmins(texts.maySend, "send_permission")}
        {onlyAdmins(texts.addMembers, "add_members_permission")}
        {onlyAdmins(texts.mayMentionAll, "mention_all_permission")}
        {onlyAdmins(texts.mayListMembers, "list_members_permission")}
      </Section>
    </>
  );
}
