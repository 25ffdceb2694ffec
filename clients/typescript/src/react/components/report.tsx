import { useId, useLayoutEffect, useRef, useState, type FormEvent } from "react";
import { createReport, type NewReport, type ReportSubject } from "../../moderation.ts";
import { useEnvironment } from "./context.tsx";

/** At three bytes a character, a comment still fits in the contract's 1,024 bytes. */
const COMMENT_LENGTH_MAX = 340;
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

export interface ReportDialogProps {
  subject: ReportSubject;
  /** Called when the dialog has closed. Stop rendering it then. */
  onClose: () => void;
}

/** A modal dialog that asks for a reason, and reports messages, a user or a conversation. */
export function ReportDialog({ subject, onClose }: ReportDialogProps) {
  const { chat, texts } = useEnvironment();
  const dialog = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  const [state, setState] = useState<"asking" | "sending" | "sent" | Error>("asking");
  useLayoutEffect(() => {
    if (!dialog.current?.open) dialog.current?.showModal();
  }, []);

  function submit(event: FormEvent<HTMLFormElement>) {
    event.preventDefault();
    if (state === "sending") return;
    const fields = new FormData(event.currentTarget);
    const reason = fields.get("reason") as NewReport["reason"];
    setState("sending");
    createReport(chat, { ...subject, reason, comment: String(fields.get("comment")).trim() }).then(
      () => setState("sent"),
      setState,
    );
  }

  const close = () => dialog.current?.close();
  const aboutOthers = subject.userId ? texts.reportUser : texts.reportConversation;
  return (
    <dialog ref={dialog} className="carillon carillon-report" aria-labelledby={titleId} onClose={onClose}>
      <h2 id={titleId}>{subject.messages?.length ? texts.reportMessage : aboutOthers}</h2>
      {state === "sent" ? (
        <>
          <p role="alert">{texts.reportSent}</p>
          <button type="button" className="carillon-link-button" autoFocus onClick={close}>
            {texts.close}
          </button>
        </>
      ) : (
        <form onSubmit={submit}>
          <fieldset>
            <legend>{texts.reportReason}</legend>
            {REASONS.map(([reason, name]) => (
              <label key={reason}>
                <input type="radio" name="reason" value={reason} required />
                {texts[name]}
              </label>
            ))}
          </fieldset>
          <textarea
            name="comment"
            dir="auto"
            maxLength={COMMENT_LENGTH_MAX}
            placeholder={texts.reportComment}
            aria-label={texts.reportComment}
          />
          {typeof state === "object" && (
            <p className="carillon-error" role="alert">
              {texts.error(state)}
            </p>
          )}
          <div className="carillon-report-buttons">
            <button type="button" className="carillon-link-button" onClick={close}>
              {texts.cancel}
            </button>
            <button className="carillon-link-button" aria-disabled={state === "sending"}>
              {texts.sendReport}
            </button>
          </div>
        </form>
      )}
    </dialog>
  );
}
