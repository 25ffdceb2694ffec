// One message for one user: where did it stop?
//
// `ExplainDelivery` returns the steps from the send to the recipient's devices. The URL names the message in
// one of three ways: by its seq (its position in the conversation), by its sender and client message id, or
// not at all, which means the newest.
import { CircleMinus, Route } from "lucide-react";
import { useCall } from "../api.ts";
import { RecentErrors } from "../chat/errors.tsx";
import { flags, Place, TONE_ICONS, UrlForm, Verdict } from "../chat/parts.tsx";
import type { DeliveryStep, ExplainDeliveryResponse } from "../contract/v1.ts";
import { conversationId, useUrlQuery } from "../location.ts";
import { Badge, Card, Command, ConversationLink, Empty, Facts, Field, Loaded } from "../ui/blocks.tsx";
import { Page, Prose, Time, UserLink, type Tone } from "../ui/blocks.tsx";
import { callCommand, sentence, sh, words } from "../ui/format.ts";

const TONES: Record<string, Tone> = { YES: "good", NO: "warning", PENDING: "info" };

// An unavailable shard is a fault of the cluster, so it is critical whatever the outcome. `SKIPPED` and
// `UNKNOWN` are neutral.
function toneOf({ outcome = "UNKNOWN", cause }: DeliveryStep): Tone {
  return cause === "DELIVERY_CAUSE_SHARD_UNAVAILABLE" ? "critical" : (TONES[outcome] ?? "neutral");
}

/** The tone of the step that the summary is about. Without a cause, nothing has stopped the message. */
function verdictOf({ cause, steps = [] }: ExplainDeliveryResponse): Tone {
  return cause ? toneOf(steps.find(step => step.cause === cause) ?? { cause }) : "good";
}

export function MessagePage() {
  const [{ user = "", sender, client_message_id, ...url }] = useUrlQuery();
  // A sender without a conversation means the direct conversation with the recipient.
  const conversation = conversationId(url.conversation ?? (sender ? `direct:${sender},${user}` : ""));
  // People rarely know a seq, and mostly ask about the newest send. The call cannot find the newest send of
  // one sender, so in a group a sender needs a client message id.
  const isNewest = !url.seq && !client_message_id && (!sender || conversation.startsWith("direct:"));

  // For the newest send this is `false`, which adds no field to the request.
  const message = url.seq ? { seq: Number(url.seq) } : !isNewest && { sender_id: sender, client_message_id };
  const enabled = !!(conversation && user && (isNewest || url.seq || (sender && client_message_id)));
  const request = { conversation_id: conversation, user_id: user, ...message };
  const query = useCall("Backend.ExplainDelivery", request, { enabled });

  // The command that gives the same answer. `carillon explain` needs a seq, or a client message id.
  const seq = isNewest ? query.data?.seq : url.seq;
  const which = seq ? sh` ${seq}` : flags({ sender, "client-message-id": client_message_id });
  const command =
    isNewest && !seq
      ? callCommand("ExplainDelivery", request)
      : sh`carillon explain ${conversation}` + which + flags({ for: user });

  return (
    <Page title="Messages" about="Why did a user not get a message?">
      <section className="card" aria-label="Question">
        <UrlForm submit="Explain">
          <Field label="Conversation" name="conversation" placeholder="A group's name or id" />
          <Field label="Sender" name="sender" placeholder="alice" />
          <Field label="Recipient" name="user" placeholder="bob" required />
          <Field label="Seq" name="seq" type="number" min={1} placeholder="Newest" />
          <Field label="Client message id" name="client_message_id" />
        </UrlForm>
      </section>
      {!enabled && (
        <Empty icon={Route} title="Name the recipient, and a group or a sender">
          The page explains the newest send, also if it was rejected. For another one, give its seq, or both
          its sender and its client message id.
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
                <Locations data={data} conversation={conversation} user={user} />
                <Command>{command}</Command>
              </Card>
            </div>
            <RecentErrors
              title="Rejected sends"
              conversation_id={conversation}
              user_id={sender}
              kind="SEND"
            />
            {data.seq && (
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

/** The shards that hold the conversation and the recipient's inbox. */
function Locations({
  data,
  conversation,
  user,
}: {
  data: ExplainDeliveryResponse;
  conversation: string;
  user: string;
}) {
  return (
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
