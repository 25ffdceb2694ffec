import { useEffect, useLayoutEffect, useState } from "react";
import { deviceOf } from "../../internals.ts";
import { editDrafts, setEditDraft, type EditDraft } from "../../store/edit-drafts.ts";
import type { ComposerTarget } from "./composer.tsx";
import { useChat } from "./context.tsx";

/** The edit in the composer. An unfinished or rejected one returns, but not while the user writes something else. */
export function useEdit(conversation: string, target: ComposerTarget | undefined, isWriting: boolean) {
  const device = deviceOf(useChat());
  const [editing, setEditing] = useState<EditDraft>();
  const find = async (seq?: number) =>
    (await device.read(editDrafts)).findLast(
      one => one.conversation === conversation && (!seq || one.seq === seq),
    );
  const store = (draft?: EditDraft) =>
    device.write(records => setEditDraft(records, conversation, editing!.seq, draft)).catch(device.report);

  useLayoutEffect(() => {
    if (target?.action !== "edit") return setEditing(undefined);
    const { seq = 0, content = {}, text } = target.item;
    const begun = { conversation, seq, content, text };
    setEditing(begun);
    find(seq).then(found => found && setEditing(now => (now === begun ? found : now)), device.report);
  }, [target?.action, target?.item.seq]);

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
