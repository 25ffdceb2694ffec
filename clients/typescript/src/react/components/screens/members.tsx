// The list of a group's members, each with a menu of what this user may do to them. `may` has the user's
// permissions in the group, and `allows` says whether the app leaves an action to users instead of its
// backend.
import { useState } from "react";
import type { MemberRole } from "../../../contract.ts";
import {
  addMembers,
  muteMember,
  removeMembers,
  setRole,
  type Permissions,
} from "../../../messenger/index.ts";
import { useAllows, useMembers, usePermissions, type MemberWithProfile } from "../../index.ts";
import { useEnvironment } from "../context.tsx";
import { MenuButton, type MenuItem } from "../overlays.tsx";
import { Command, SearchField, useAction } from "./forms.tsx";
import { PATHS } from "./paths.ts";
import { AddPeopleDialog } from "./people.tsx";
import type { ConversationProps, SelectProps } from "./props.ts";
import { List, nameOf, Person } from "./rows.tsx";

const DAY_SECONDS = 86_400;
/** The offered times for which a removed member cannot join again. The cluster's minimum is a day. */
const BAN_SECONDS = [1, 7, 30, 365].map(days => days * DAY_SECONDS);
const MUTE_SECONDS = [3_600, DAY_SECONDS, 7 * DAY_SECONDS, 30 * DAY_SECONDS];
/** A longer list has a search field. */
const UNSEARCHED_MEMBERS_MAX = 8;

const isMuted = (member: MemberWithProfile) => (member.muted_until_ms ?? 0) > Date.now();

export function MemberList({ id, onSelect }: ConversationProps & Partial<SelectProps>) {
  const { chat, texts, formats } = useEnvironment();
  // Unset until the user types. From then on the search field stays, however few members match.
  const [query, setQuery] = useState<string>();
  const [isAdding, setAdding] = useState(false);
  const members = useMembers(chat, id, { query });
  const may = usePermissions(chat, id);
  const { menuOf, feedback } = useMemberMenu(id, may, onSelect);

  const roles: Partial<Record<MemberRole, string>> = {
    MEMBER_ROLE_OWNER: texts.owner,
    MEMBER_ROLE_ADMIN: texts.admin,
  };

  return (
    <div className="carillon carillon-stack carillon-members" dir={texts.dir}>
      {(query !== undefined || members.items.length > UNSEARCHED_MEMBERS_MAX) && (
        <SearchField label={texts.findMembers} value={query ?? ""} onChange={setQuery} />
      )}
      {may.addMembers && (
        <Command path={PATHS.person} label={texts.addMembers} onClick={() => setAdding(true)} />
      )}
      {feedback}
      <List pages={members} empty={texts.noResults}>
        {member => (
          <Person
            key={member.user_id}
            user={member}
            tag={member.role && roles[member.role]}
            detail={
              isMuted(member)
                ? texts.mutedUntilTime(formats.dateTime(member.muted_until_ms!))
                : member.user_id === chat.user && texts.you
            }
          >
            <MenuButton label={texts.actionsFor(nameOf(member))} items={menuOf(member)} />
          </Person>
        )}
      </List>
      {isAdding && (
        <AddPeopleDialog
          title={texts.addMembers}
          excluded={members.items.map(member => member.user_id)}
          add={users => addMembers(chat, id, users)}
          onClose={() => setAdding(false)}
        />
      )}
    </div>
  );
}

/**
 * `menuOf` returns what the user may do to a member. Render `feedback`: it has the questions and the errors.
 */
function useMemberMenu(id: string, may: Permissions, onSelect: SelectProps["onSelect"] | undefined) {
  const { chat, texts, formats } = useEnvironment();
  const allows = useAllows(chat);
  const { run, ask, feedback } = useAction();

  /** Asks for a time, and then applies a sanction. */
  function sanction(label: string, text: string, times: number[], apply: (s: number) => Promise<unknown>) {
    const children = (
      <label className="carillon-setting">
        {texts.duration}
        <select name="seconds">
          {times.map(seconds => (
            <option key={seconds} value={seconds}>
              {formats.duration(seconds)}
            </option>
          ))}
        </select>
      </label>
    );
    return () => ask({ label, text, children, action: fields => apply(Number(fields.get("seconds"))) });
  }

  function menuOf(member: MemberWithProfile): MenuItem[] {
    const { user_id: user, role } = member;
    const name = nameOf(member);
    const { remove, mute, changeRole } = may.member(member);
    const make = (role: MemberRole) => () => setRole(chat, id, user, role);
    const isAdmin = role === "MEMBER_ROLE_ADMIN";
    // A mute of 0 seconds ends the mute. `@user` names the direct conversation with that user.
    const items: (MenuItem | false | undefined)[] = [
      allows("CONVERSATION_KIND_DIRECT") &&
        onSelect && { label: texts.sendMessage, onSelect: () => onSelect(chat.timeline(`@${user}`).id) },
      changeRole && {
        label: isAdmin ? texts.makeMember : texts.makeAdmin,
        onSelect: () => run(make(isAdmin ? "MEMBER_ROLE_MEMBER" : "MEMBER_ROLE_ADMIN")),
      },
      changeRole && {
        label: texts.makeOwner,
        onSelect: () =>
          ask({ label: texts.makeOwner, text: texts.askOwner(name), action: make("MEMBER_ROLE_OWNER") }),
      },
      mute &&
        isMuted(member) && { label: texts.unmute, onSelect: () => run(() => muteMember(chat, id, user, 0)) },
      mute &&
        !isMuted(member) && {
          label: texts.mute,
          onSelect: sanction(texts.mute, texts.askMute(name), MUTE_SECONDS, seconds =>
            muteMember(chat, id, user, seconds),
          ),
        },
      remove && {
        label: texts.remove,
        danger: true,
        onSelect: sanction(texts.remove, texts.askRemove(name), BAN_SECONDS, banSeconds =>
          removeMembers(chat, id, [user], { banSeconds }),
        ),
      },
    ];
    return user === chat.user ? [] : items.filter(item => !!item);
  }

  return { menuOf, feedback };
}
