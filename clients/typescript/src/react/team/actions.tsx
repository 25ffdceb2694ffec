// A team replies in threads all day, so that action gets a button beside each message.
import { useMemo, type ReactNode } from "react";
import { DefaultMessageActions, type MessageActionsProps } from "../components/actions.tsx";
import { Context, useEnvironment } from "../components/context.tsx";
import { IconButton, ICONS } from "../components/icons.tsx";

function MessageActions(props: MessageActionsProps) {
  const { texts } = useEnvironment();
  const { replyInThread, hasComments } = props.commands;
  const label = hasComments ? texts.comment : texts.replyInThread;
  return (
    <DefaultMessageActions {...props}>
      {replyInThread && (
        <IconButton className="carillon-wide" path={ICONS.thread} label={label} onClick={replyInThread} />
      )}
    </DefaultMessageActions>
  );
}

/** Adds the button to the messages inside of it, unless the app has its own part `MessageActions`. */
export function WithThreadButton({ children }: { children: ReactNode }) {
  const outer = useEnvironment();
  const inner = useMemo(() => ({ ...outer, parts: { MessageActions, ...outer.parts } }), [outer]);
  return <Context value={inner}>{children}</Context>;
}
