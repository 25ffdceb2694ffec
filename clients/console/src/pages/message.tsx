// One message for one user: where did it stop?
import { CircleMinus, Route } from "lucide-react";
import { useCall } from "../api.ts";
import { RecentErrors } from "../chat/errors.tsx";
import { flags, Place, TONE_ICONS, UrlForm, Verdict } from "../chat/parts.tsx";
import type { DeliveryStep, ExplainDeliveryResponse } from "../contract/v1.ts";
import { useUrlQuery } from "../location.ts";
import { Badge, Card, Command, ConversationLink, Empty, Facts, Field, Loaded } from "../ui/blocks.tsx";
import { Page, Prose, Time, UserLink, type Tone } from "../ui/blocks.tsx";
import { sentence, sh, words } from "../ui/format.ts";

const TONES: Record<string, Tone> = { YES: "good", NO: "warning", PENDING: "info" };

function toneOf({ outcome = "UNKNOWN", cause }: DeliveryStep): Tone {
  return cause === "DELIVERY_CAUSE_SHARD_UNAVAILABLE" ? "critical" : (TONES[outcome] ?? "neutral");
}

/** The tone of the step that the summary is about. */
function verdictOf({ cause, steps = [] }: ExplainDeliveryResponse): Tone {
  return cause ? toneOf(steps.find(step => step.cause === cause) ?? { cause }) : "good";
}

export function MessagePage() {
  const [{ conversation = "", user = "", sender, client_message_id, ...url }] = useUrlQuery();
  // People rarely know a seq, and mostly ask about the newest message.
  const isNewest = !!(conversation && user && !url.seq && !sender && !client_message_id);
  const newest = useCall(
    "Backend.InspectConversation",
    { conversation_id: conversation, page_size: 1 },
    { enabled: isNewest },
  );
  const seq = isNewest ? newest.data?.conversation?.last_seq : url.seq;
  const message = seq ? { seq: Number(seq) } : { sender_id: sender, client_message_id };
  const enabled = !!(conversation && user && (seq || (sender && client_message_id)));
  const request = { conversation_id: conversation, user_id: user, ...message };
  const query = useCall("Backend.ExplainDelivery", request, { enabled });
  const command =
    sh`carillon explain ${conversation}` +
    (seq ? sh` ${seq}` : flags({ sender, "client-message-id": client_message_id })) +
    flags({ for: user });
  const isRejected = /NOT_STORED|REJECTED/.test(query.data?.cause ?? "");
  return (
    <Page title="Messages" about="Why did a user not get a message?">
      <section className="card" aria-label="Question">
        <UrlForm submit="Explain">
          <Field label="Conversation" name="conversation" placeholder="team, or direct:alice,bob" required />
          <Field label="Recipient" name="user" placeholder="bob" required />
          <Field label="Seq" name="seq" type="number" min={1} placeholder="Newest" />
          <Field label="Or: sender" name="sender" />
          <Field label="Client message id" name="client_message_id" />
        </UrlForm>
      </section>
      {isNewest && (
        <Loaded query={newest}>{() => !seq && <Empty title="The conversation has no messages" />}</Loaded>
      )}
      {!enabled && !isNewest && (
        <Empty icon={Route} title="Name a message and its recipient">
          Without a seq, the page explains the newest entry. If the send has failed, give its sender and the
          id that the sender chose.
        </Empty>
      )}
      <Loaded query={query}>
        {data => (
          <>
            <Verdict tone={verdictOf(data)} title={<Prose asIs>{data.summary}</Prose>} />
            <div className="split">
              <Card title="The way of the message">
                <ol className="steps">
                  {data.steps?.map((step, index) => (
                    <Step key={index} {...step} />
                  ))}
                </ol>
              </Card>
              <Card title="Where the data is">
                <Facts>
                  {{
                    Seq: data.seq,
                    Conversation: (
                      <>
                        <ConversationLink id={conversation} />
                        <div className="muted">
                          <Place at={data.conversation_location} />
                        </div>
                      </>
                    ),
                    Recipient: (
                      <>
                        <UserLink id={user} />
                        <div className="muted">
                          <Place at={data.user_location} />
                        </div>
                      </>
                    ),
                  }}
                </Facts>
                <Command>{command}</Command>
              </Card>
            </div>
            {isRejected ? (
              <RecentErrors
                title="Rejected sends"
                conversation_id={conversation}
                user_id={sender}
                kind="SEND"
              />
            ) : (
              <RecentErrors
                title="Recent notifications"
                conversation_id={conversation}
                user_id={user}
                kind="PUSH"
              />
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Step(step: DeliveryStep) {
  const tone = toneOf(step);
  const Icon = step.outcome === "SKIPPED" ? CircleMinus : TONE_ICONS[tone];
  return (
    <li data-tone={tone}>
      <Icon />
      <div className="row">
        <b>{sentence(words(step.stage))}</b>
        <bdi>{step.device_id}</bdi>
        <Badge tone={tone}>{words(step.outcome)}</Badge>
        <small className="muted">
          {step.at_ms && <Time ms={step.at_ms} />}
          {step.at_ms && step.from_current_settings && " · "}
          {step.from_current_settings && "by today's settings, which may have changed"}
        </small>
      </div>
      <p>
        <Prose asIs>{step.text}</Prose>
      </p>
    </li>
  );
}
