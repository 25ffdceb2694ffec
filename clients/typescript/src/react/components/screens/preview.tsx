// What a user sees of a public group before joining it.
import type { Conversation } from "../../../contract.ts";
import { joinConversation } from "../../../messenger/index.ts";
import { Avatar } from "../avatar.tsx";
import { useEnvironment } from "../context.tsx";
import { describeSize } from "../size.ts";
import { Button, useAction } from "./forms.tsx";

/** The bar replaces the composer. If that had the focus, a keyboard user continues here. */
function takeLostFocus(button: HTMLElement | null) {
  if (document.activeElement === document.body) button?.focus({ preventScroll: true });
}

export function JoinBar({ group }: { group: Conversation }) {
  const { chat, texts } = useEnvironment();
  const { run, busy, feedback } = useAction();
  const join = () => run(() => joinConversation(chat, group.conversation_id!));
  return (
    <>
      {feedback}
      <div className="carillon-join-bar">
        <div>
          <b className="carillon-ellipsis" dir="auto">
            {group.name || texts.unnamedGroup}
          </b>
          <small>{describeSize(group, texts)}</small>
        </div>
        <Button ref={takeLostFocus} kind="primary" needs={["JoinConversation"]} busy={busy} onClick={join}>
          {texts.join}
        </Button>
      </div>
    </>
  );
}

export function GroupCard({ group }: { group: Conversation }) {
  const { texts } = useEnvironment();
  return (
    <div className="carillon-group-card">
      <Avatar name={group.name || texts.unnamedGroup} picture={group.avatar_url} />
      <p>{texts.joinToRead}</p>
    </div>
  );
}
