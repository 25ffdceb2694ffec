// The state of the composer while the user edits a sent message. Each keystroke goes into the local store as
// an edit draft, so an edit survives a reload. The SDK stores such a draft, too, when the cluster rejects an
// edit, and then signals `editRejected`. `target` is the message that the user has chosen to edit or to reply
// to.
import { useEffect, useLayoutEffect, useState } from "react";
import { deviceOf } from "../../internals.ts";
import { editDrafts, setEditDraft, type EditDraft } from "../../store/edit-drafts.ts";
import type { ComposerTarget } from "./composer.tsx";
import { useChat } from "./context.tsx";

/** The edit in the composer. An unfinished or rejected one returns, but not while the user writes something else. */
export function useEdit(conversation: string, target: ComposerTarget | undefined, isWriting: boolean) {
  const device = deviceOf(useChat());
  const [editing, setEditing] = useState<EditDraft>();
  /** The last stored draft of this conversation, or of its message at `seq`. */
  const find = async (seq?: number) =>
    (await device.read(editDrafts)).findLast(
      one => one.conversation === conversation && (!seq || one.seq === seq),
    );
  /** Stores the draft of the present edit. Without `draft`, deletes it. */
  const store = (draft?: EditDraft) =>
    device.write(records => setEditDraft(records, conversation, editing!.seq, draft)).catch(device.report);

  useLayoutEffect(() => {
    if (target?.action !== "edit") return setEditing(undefined);
    const { seq = 0, content = {}, text } = target.item;
    const begun = { conversation, seq, content, text };
    setEditing(begun);
    // An earlier draft of this message replaces its text, unless the user has typed meanwhile.
    find(seq).then(found => found && setEditing(now => (now === begun ? found : now)), device.report);
  }, [target?.action, target?.item.seq]);

  // While the composer has no other use, it resumes a stored draft.
  const isFree = !editing && !target && !isWriting;

  useEffect(() => {
    if (!isFree) return;
    let isCurrent = true;
    const resume = () => find().then(found => isCurrent && found && setEditing(found), device.report);
    resume();
    const unlisten = device.listen(signal => signal.type === "editRejected" && resume());
    return () => ((isCurrent = false), unlisten());
  }, [device, isFree]);

  return {
    editing,
    revise(text: string) {
      setEditing({ ...editing!, text });
      store({ ...editing!, text });
    },
    /** Deletes the draft before `save`, whose rejection stores a new one. If `save` fails, the edit goes on. */
    async endEdit(save?: () => Promise<void>) {
      store();
      if (save) await save();
      setEditing(undefined);
    },
  };
}
