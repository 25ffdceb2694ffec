// The ways into a group: invitations, links and join requests.
//
// A member invites a user, who accepts or declines. A user asks to join, and a member decides. A link has the
// group's secret invite code. `needs` names the calls behind a button, which is left out if the app reserves
// one for its backend. To decline or withdraw an invitation is the call `RemoveMembers`.
import { useEffect, useState } from "react";
import * as messenger from "../../../messenger/index.ts";
import {
  useAllows,
  useConversation,
  useInvitations,
  useJoinRequests,
  usePermissions,
  useSentInvitations,
} from "../../index.ts";
import { Dialog } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import { useDistinctName } from "../names.ts";
import type { Failure } from "../texts/errors.ts";
import { sharedPageUrl } from "../route.ts";
import { Button, Command, Form, Outcome, Section, useAction } from "./forms.tsx";
import { PATHS } from "./paths.ts";
import type { ConversationProps, InviteLinkProps, JoinDialogProps, SelectProps } from "./props.ts";
import { List, Person, Row } from "./rows.tsx";

/** The buttons that accept or decline something, and their error. */
export function Answer(props: {
  needs: [accept: messenger.Reservable, decline: messenger.Reservable];
  accept(): Promise<unknown>;
  decline(): Promise<unknown>;
}) {
  const { texts } = useEnvironment();
  const { run, busy, feedback } = useAction();
  return (
    <>
      <Button needs={[props.needs[1]]} busy={busy} onClick={() => run(props.decline)}>
        {texts.declineInvitation}
      </Button>
      <Button kind="primary" needs={[props.needs[0]]} busy={busy} onClick={() => run(props.accept)}>
        {texts.acceptInvitation}
      </Button>
      {feedback}
    </>
  );
}

function InvitationAnswer({ id, onSelect }: ConversationProps & Partial<SelectProps>) {
  const { chat } = useEnvironment();
  return (
    <Answer
      needs={["JoinConversation", "RemoveMembers"]}
      accept={() => messenger.acceptInvitation(chat, id).then(() => onSelect?.(id))}
      decline={() => messenger.declineInvitation(chat, id)}
    />
  );
}

export function InvitationList({ onSelect }: Partial<SelectProps>) {
  const { chat, texts } = useEnvironment();
  const invitations = useInvitations(chat);
  if (!invitations.items.length) return null;
  return (
    <div className="carillon carillon-invitations" dir={texts.dir}>
      <Section title={texts.invitations}>
        <List pages={invitations}>
          {({ conversation_id: id = "", name, avatar_url, inviter }) => (
            <Row
              key={id}
              title={name || texts.unnamedGroup}
              picture={avatar_url}
              detail={inviter && <Inviter {...inviter} />}
            >
              <InvitationAnswer id={id} onSelect={onSelect} />
            </Row>
          )}
        </List>
      </Section>
    </div>
  );
}

export function InvitationBar({ id }: ConversationProps) {
  const { texts } = useEnvironment();
  return (
    <div className="carillon carillon-invitation-bar" dir={texts.dir}>
      <p>{texts.youAreInvited}</p>
      <span className="carillon-entry-buttons">
        <InvitationAnswer id={id} />
      </span>
    </div>
  );
}

export function SentInvitations({ id }: ConversationProps) {
  const { chat, texts } = useEnvironment();
  const invitations = useSentInvitations(chat, id);
  const may = usePermissions(chat, id);
  const { run, feedback } = useAction();
  if (!invitations.items.length) return null;

  // `changeSettings` stands for an admin, who may withdraw all invitations. Others may withdraw their own.
  return (
    <Section title={texts.invitedPeople}>
      <List pages={invitations}>
        {user => (
          <Person key={user.user_id} user={user}>
            {(may.changeSettings || user.inviter_id === chat.user) && (
              <Button
                needs={["RemoveMembers"]}
                onClick={() => run(() => messenger.removeMembers(chat, id, [user.user_id]))}
              >
                {texts.withdraw}
              </Button>
            )}
          </Person>
        )}
      </List>
      {feedback}
    </Section>
  );
}

export function JoinRequestList({ id }: ConversationProps) {
  const { chat, texts } = useEnvironment();
  // Only a member who may add others decides on requests. Without an id, the hook loads nothing.
  const requests = useJoinRequests(chat, usePermissions(chat, id).addMembers ? id : undefined);
  if (!requests.items.length) return null;
  return (
    <div className="carillon" dir={texts.dir}>
      <Section title={texts.joinRequests}>
        <List pages={requests}>
          {user => (
            <Person key={user.user_id} user={user} detail={user.message}>
              <Answer
                needs={["AddMembers", "RejectJoinRequests"]}
                accept={() => messenger.approveJoinRequests(chat, id, [user.user_id])}
                decline={() => messenger.rejectJoinRequests(chat, id, [user.user_id])}
              />
            </Person>
          )}
        </List>
      </Section>
    </div>
  );
}

export function InviteLink({ id, pageUrl = sharedPageUrl() }: InviteLinkProps) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  const { invite_code: code, kind } = useConversation(chat, id).value ?? {};
  // A room has no invite code. The cluster tells the code only to members who may add others.
  const mayChange = usePermissions(chat, id).changeSettings && kind !== "CONVERSATION_KIND_ROOM";
  const { run, ask, feedback } = useAction();
  const [copied, setCopied] = useState<string>();
  const link = code && messenger.inviteLink(pageUrl, id, code);
  if (!link && !(mayChange && allows("CreateInviteCode"))) return null;
  const revoke = () => messenger.deleteInviteCode(chat, id);

  return (
    <div className="carillon" dir={texts.dir}>
      <Section title={texts.inviteLink}>
        {link ? (
          <div className="carillon-link">
            <input
              className="carillon-search-field"
              readOnly
              dir="ltr"
              aria-label={texts.inviteLink}
              value={link}
              onFocus={event => event.target.select()}
            />
            {/* Pages without HTTPS have no clipboard. */}
            {navigator.clipboard && (
              <Button
                onClick={() => run(() => navigator.clipboard.writeText(link).then(() => setCopied(link)))}
              >
                {copied === link ? texts.linkCopied : texts.copyLink}
              </Button>
            )}
            {mayChange && (
              <Button
                data-danger
                needs={["DeleteInviteCode"]}
                onClick={() => ask({ label: texts.revokeLink, text: texts.askRevoke, action: revoke })}
              >
                {texts.revokeLink}
              </Button>
            )}
          </div>
        ) : (
          <Command
            path={PATHS.link}
            label={texts.createLink}
            onClick={() => run(() => messenger.createInviteCode(chat, id))}
          />
        )}
        {feedback}
      </Section>
    </div>
  );
}

export function JoinDialog({ id, inviteCode, onSelect, onClose }: JoinDialogProps) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  const [outcome, setOutcome] = useState<"joined" | "requested" | "invalid">();
  // A user who is a member already goes straight to the group.
  const isMember = Boolean(usePermissions(chat, id).role) || outcome === "joined";

  useEffect(() => {
    if (!isMember) return;
    onClose();
    onSelect(id);
    // The callbacks may be new in each render, and must run once.
  }, [isMember, id]);

  async function join() {
    try {
      setOutcome((await messenger.joinConversation(chat, id, { inviteCode })) ? "joined" : "requested");
    } catch (error) {
      // The link no longer leads to a group that this user may join. `Form` shows all other errors.
      if ((error as Failure).reason !== "CONVERSATION_NOT_FOUND") throw error;
      setOutcome("invalid");
    }
  }

  return (
    <Dialog title={texts.joinGroup} onClose={onClose} className="carillon-question">
      {outcome === "requested" || outcome === "invalid" ? (
        <Outcome text={outcome === "invalid" ? texts.linkInvalid : texts.joinRequestSent} onClose={onClose} />
      ) : (
        <Form submit={texts.join} onSubmit={join} disabled={!allows("JoinConversation")} onCancel={onClose}>
          <p>{texts.askJoin}</p>
        </Form>
      )}
    </Dialog>
  );
}

function Inviter({ user_id = "", name }: { user_id?: string; name?: string }) {
  return useEnvironment().texts.invitedBy(useDistinctName(user_id, name || user_id));
}
