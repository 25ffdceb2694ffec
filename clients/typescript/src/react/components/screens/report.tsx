// The dialog in which a user reports messages, a user or a conversation to the app's moderators. `Form` shows
// the error of a failed call, and keeps the input for another try.
import { useState } from "react";
import { createReport, type NewReport } from "../../../moderation.ts";
import { Dialog } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import { Form, Outcome, textOf } from "./forms.tsx";
import type { ReportDialogProps } from "./props.ts";

/** `maxLength` counts UTF-16 units. Each has at most 3 bytes in UTF-8, and the contract allows 1,024. */
export const COMMENT_LENGTH_MAX = 340;
/** The reasons that users can choose, and the names of their texts. */
const REASONS = [
  ["REPORT_REASON_SPAM", "reasonSpam"],
  ["REPORT_REASON_HARASSMENT", "reasonHarassment"],
  ["REPORT_REASON_HATE", "reasonHate"],
  ["REPORT_REASON_SEXUAL_CONTENT", "reasonSexualContent"],
  ["REPORT_REASON_VIOLENCE", "reasonViolence"],
  ["REPORT_REASON_CHILD_SAFETY", "reasonChildSafety"],
  ["REPORT_REASON_OTHER", "reasonOther"],
] as const;

export function ReportDialog({ subject, onClose }: ReportDialogProps) {
  const { chat, texts } = useEnvironment();
  const [isSent, setSent] = useState(false);

  async function send(fields: FormData) {
    const reason = fields.get("reason") as NewReport["reason"];
    await createReport(chat, { ...subject, reason, comment: textOf(fields, "comment") });
    setSent(true);
  }

  const aboutOthers = subject.userId ? texts.reportUser : texts.reportConversation;
  const title = subject.messages?.length ? texts.reportMessage : aboutOthers;

  return (
    <Dialog title={title} onClose={onClose} className="carillon-report">
      {isSent ? (
        <Outcome text={texts.reportSent} onClose={onClose} />
      ) : (
        <Form submit={texts.sendReport} onSubmit={send} onCancel={onClose}>
          <fieldset>
            <legend className="carillon-section-title">{texts.reportReason}</legend>
            {REASONS.map(([reason, name]) => (
              <label key={reason} className="carillon-command">
                <input type="radio" name="reason" value={reason} required />
                {texts[name]}
              </label>
            ))}
          </fieldset>
          <label className="carillon-field">
            {texts.reportComment}
            <textarea name="comment" dir="auto" maxLength={COMMENT_LENGTH_MAX} />
          </label>
        </Form>
      )}
    </Dialog>
  );
}
