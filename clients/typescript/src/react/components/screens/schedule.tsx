// The dialogs that schedule a message and list the scheduled ones. The cluster stores and sends them, so the
// device may be offline by then. A message that could not be sent stays in the list, with the reason.
import { useState } from "react";
import type { ScheduledMessage } from "../../../contract.ts";
import { cancelScheduledMessage } from "../../../messenger/index.ts";
import { useAllows, useScheduledMessages } from "../../index.ts";
import { Dialog } from "../ariakit.tsx";
import { useEnvironment } from "../context.tsx";
import { IconButton, ICONS } from "../icons.tsx";
import { Field, Form, useAction } from "./forms.tsx";
import type { ScheduledDialogProps, ScheduleDialogProps } from "./props.ts";
import { List, Row, useTitle } from "./rows.tsx";
import { Summary } from "../text.tsx";

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
/** The contract's limit: a year. */
const AHEAD_MS_MAX = 365 * 24 * HOUR_MS;
const MORNING_HOUR = 9;

/**
 * The value of a `datetime-local` field: the minute in this device's time zone. `toISOString` prints UTC, so
 * the time is shifted first. 16 characters are "2030-01-31T09:00".
 */
const local = (ms: number) =>
  new Date(ms - new Date(ms).getTimezoneOffset() * MINUTE_MS).toISOString().slice(0, 16);

export function ScheduleDialog({ onSchedule, onClose }: ScheduleDialogProps) {
  const { texts } = useEnvironment();
  const now = Date.now();
  const inAnHour = local(now + HOUR_MS);
  // Hours beyond 23 continue on the next day.
  const morning = local(new Date(now).setHours(24 + MORNING_HOUR, 0, 0, 0));
  const [time, setTime] = useState(inAnHour);

  return (
    <Dialog title={texts.schedule} onClose={onClose} className="carillon-question">
      <Form
        submit={texts.confirmSchedule}
        onCancel={onClose}
        onSubmit={() => onSchedule(new Date(time).getTime()).then(onClose)}
      >
        <div className="carillon-chips">
          <button type="button" onClick={() => setTime(inAnHour)}>
            {texts.inAnHour}
          </button>
          <button type="button" onClick={() => setTime(morning)}>
            {texts.tomorrowMorning}
          </button>
        </div>
        <Field
          label={texts.sendAt}
          type="datetime-local"
          required
          data-autofocus
          min={local(now + MINUTE_MS)}
          max={local(now + AHEAD_MS_MAX)}
          value={time}
          onChange={event => setTime(event.target.value)}
        />
      </Form>
    </Dialog>
  );
}

export function ScheduledDialog({ id, onClose }: ScheduledDialogProps) {
  const { chat, texts } = useEnvironment();
  return (
    <Dialog title={texts.scheduledMessages} onClose={onClose}>
      <List pages={useScheduledMessages(chat, id)} empty={texts.noScheduled}>
        {message => <Scheduled key={message.client_message_id} {...message} />}
      </List>
    </Dialog>
  );
}

function Scheduled({
  client_message_id = "",
  conversation_id = "",
  content,
  send_at_ms,
  failure_reason: reason,
}: ScheduledMessage) {
  const { chat, texts, formats } = useEnvironment();
  const allows = useAllows(chat);
  const { run, feedback } = useAction();
  const detail = (
    <>
      {reason && <span data-danger>{texts.rejected(texts.error({ reason }))} </span>}
      <Summary content={content} />
    </>
  );

  return (
    <Row {...useTitle(conversation_id)} tag={formats.dateTime(send_at_ms ?? NaN)} detail={detail}>
      {allows("CancelScheduledMessage") && (
        <IconButton
          path={ICONS.delete}
          label={texts.cancelScheduled}
          onClick={() => run(() => cancelScheduledMessage(chat, client_message_id))}
        />
      )}
      {feedback}
    </Row>
  );
}
