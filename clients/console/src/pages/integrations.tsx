// Why do my tokens, webhooks or notifications fail?
//
// The page is for developers of an application backend. It tests the webhook, a user's token and a user's
// notifications. It also lists the dead letters: the webhook events that the backend has rejected, which the
// cluster keeps for a retry.
import { useMutation } from "@tanstack/react-query";
import { BellOff, CircleCheck, CircleX } from "lucide-react";
import { call, now, queries, useCall, usePages } from "../api.ts";
import { PushAnswer, RecentErrors } from "../chat/errors.tsx";
import { Choice, enumWords, UrlForm, Verdict, WATCH_MS } from "../chat/parts.tsx";
import type { DeadLetter, RecentErrorKind, RetryDeadLettersResponse } from "../contract/v1.ts";
import { useUrlQuery } from "../location.ts";
import { Action } from "../ui/action.tsx";
import {
  Button,
  Card,
  Command,
  ConversationLink,
  Empty,
  Failure,
  Field,
  Loaded,
  Page,
} from "../ui/blocks.tsx";
import { Prose, Time, UserLink, useTicking, valuesOf } from "../ui/blocks.tsx";
import { duration, plural, sentence, sh, words } from "../ui/format.ts";
import { More, Table } from "../ui/table.tsx";

/** A node repeats a failed request within this time, so an older failure has ended. */
const FAILING_MS_MAX = 60_000;
/** The node's limit for one call. */
const DEAD_LETTERS_MAX = 100;
const KINDS = ["call", "send", "stream", "credential", "webhook", "push"];

export function IntegrationsPage() {
  const [{ user, conversation, kind }] = useUrlQuery();
  return (
    <Page title="Integrations" about="Why do my tokens, webhooks or notifications fail?">
      <Webhook />
      <div className="columns">
        <Token />
        <Push />
      </div>
      <RecentErrors
        user_id={user}
        conversation_id={conversation}
        kind={kind?.toUpperCase() as RecentErrorKind}
      >
        <UrlForm submit="Filter">
          <Choice
            label="Kind"
            name="kind"
            options={[["", "All"], ...KINDS.map((one): [string, string] => [one, sentence(one)])]}
          />
          <Field label="User" name="user" />
          <Field label="Conversation" name="conversation" />
        </UrlForm>
      </RecentErrors>
      <DeadLetters />
    </Page>
  );
}

/** Shows the result of the person's test event, or else the last failure of a webhook request. */
function Webhook() {
  const errors = useCall("Backend.ListRecentErrors", { kind: "WEBHOOK", page_size: 1 }, { live: WATCH_MS });
  const test = useMutation({
    mutationFn: async () => ({ ...(await call("Backend.TestWebhook", {})), atMs: now() }),
    onSettled: () => void queries.invalidateQueries(),
  });
  const last = errors.data?.errors?.[0];
  const lastMs = last?.occurred_at_ms ?? 0;
  const isFailing = useTicking(() => now() - lastMs < FAILING_MS_MAX);
  const { result, node_id, atMs = 0 } = test.data ?? {};
  // An accepted test says nothing about the requests that fail after it.
  const showsTest = result && (result.outcome !== "ACCEPTED" || atMs >= lastMs);
  // `aria-disabled` keeps the focus on the button but blocks no click, so the handler checks, too.
  const button = (
    <Button kind="primary" aria-disabled={test.isPending} onClick={() => test.isPending || test.mutate()}>
      Send a test event
    </Button>
  );

  return (
    <Card title="Webhook" actions={button}>
      {test.error && <Failure error={test.error} />}
      {showsTest ? (
        <Verdict
          tone={result.outcome === "ACCEPTED" ? "good" : "critical"}
          title={
            <>
              <code>{result.address}</code> has {result.outcome !== "ACCEPTED" && "not"} accepted the test
              event
            </>
          }
        >
          <p>
            <Prose>{result.message}</Prose>
          </p>
          <small className="muted">
            {sentence(words(result.outcome))} · {duration(result.duration_ms)} · node {node_id} ·{" "}
            <Time ms={atMs} ago />
          </small>
        </Verdict>
      ) : (
        <Loaded query={errors} everyMs={WATCH_MS}>
          {() =>
            last ? (
              <Verdict
                tone={isFailing ? "critical" : "warning"}
                title={
                  <>
                    Requests to <code>{last.operation}</code> {isFailing ? "fail" : "have failed earlier"}
                  </>
                }
              >
                <p>
                  <Prose>{last.message}</Prose>
                </p>
                <small className="muted">
                  {sentence(words(last.reason))} · {plural(last.count, "time")} · node {last.node_id} ·{" "}
                  <Time ms={lastMs} ago />
                </small>
              </Verdict>
            ) : (
              <Verdict tone="neutral" title="No request has failed recently">
                <p>Only a test event proves that the address and the secret are right.</p>
              </Verdict>
            )
          }
        </Loaded>
      )}
      <Command>carillon webhooks test</Command>
    </Card>
  );
}

/** The token stays out of the URL, and out of the cache of reads. */
function Token() {
  const check = useMutation({
    mutationFn: (token: string) => call("Backend.CheckToken", { token }),
    gcTime: 0,
  });
  const { accepted, user_id, checks } = check.data ?? {};

  return (
    <Card title="Check a token" about="The node neither logs nor stores it.">
      <form
        className="row"
        onSubmit={event => {
          event.preventDefault();
          check.mutate(
            valuesOf(event.currentTarget)
              .token!.trim()
              .replace(/^Bearer /i, ""),
          );
        }}
      >
        <Field label="A user's token" name="token" placeholder="eyJhbGciOi…" required />
        <Button type="submit" aria-disabled={check.isPending}>
          Check
        </Button>
      </form>
      {check.error && <Failure error={check.error} />}
      {check.data && (
        <>
          <Verdict
            tone={accepted ? "good" : "critical"}
            title={`The node ${accepted ? "accepts" : "rejects"} the token`}
          >
            {user_id && (
              <p>
                Its user is <UserLink id={user_id} />.
              </p>
            )}
          </Verdict>
          <ol className="steps">
            {checks?.map(({ name, passed, message }) => (
              <li key={name} data-tone={passed ? "good" : "critical"}>
                {passed ? <CircleCheck aria-label="passed" /> : <CircleX aria-label="failed" />}
                <b>{sentence(name)}</b>
                <p>
                  <Prose>{message}</Prose>
                </p>
              </li>
            ))}
          </ol>
        </>
      )}
      <Command>{"carillon token check < token.txt"}</Command>
    </Card>
  );
}

function Push() {
  // The URL has the recipient, so that the page of a user can link here.
  const [{ push = "" }, change] = useUrlQuery();
  const test = useMutation({ mutationFn: (user_id: string) => call("Backend.TestPushTargets", { user_id }) });
  return (
    <Card title="Test notifications" about="Each device of the user gets a real one.">
      <form
        className="row"
        onSubmit={event => {
          event.preventDefault();
          const user = valuesOf(event.currentTarget).user!.trim();
          change({ push: user });
          test.mutate(user);
        }}
      >
        <Field label="Recipient" name="user" placeholder="bob" defaultValue={push} required />
        <Button type="submit" aria-disabled={test.isPending}>
          Notify
        </Button>
      </form>
      {test.error && <Failure error={test.error} />}
      {test.data && (
        <Table
          label="Answers of the providers"
          rows={test.data.devices}
          empty={<Empty icon={BellOff} title={`No device of ${test.variables} has a push target`} />}
          columns={[
            { title: "Device", cell: device => <bdi className="written">{device.device_id}</bdi> },
            // The 2 drops the two words of the enum's prefix.
            { title: "Provider", cell: device => enumWords(device.push_target?.transport, 2) },
            { title: "Answer", cell: device => <PushAnswer result={device.push_target?.last_result} /> },
          ]}
        />
      )}
      <Command>{sh`carillon push test --user ${push || "USER"}`}</Command>
    </Card>
  );
}

function DeadLetters() {
  const query = usePages("Backend.ListDeadLetters", { page_size: DEAD_LETTERS_MAX });
  const letters = query.data?.flatMap(page => page.events ?? []) ?? [];
  // One call takes a limited number of ids, so the buttons for the whole list may cover only its start.
  const first = letters.slice(0, DEAD_LETTERS_MAX).map(letter => letter.event?.id ?? "");
  const isAll = !query.hasNextPage && first.length === letters.length;
  const messageOf = ({ event }: DeadLetter) => event?.message_created ?? event?.message_missed?.message ?? {};

  return (
    <Card
      title="Dead letters"
      about="The events that your backend has rejected, without their content."
      actions={
        first.length > 1 && (
          <LetterActions ids={first} which={isAll ? " all" : ` the first ${first.length}`} />
        )
      }
    >
      <Loaded query={query}>
        {() => (
          <Table
            label="Dead letters"
            rows={letters}
            rowKey={letter => letter.event?.id}
            step={10}
            empty={<Empty icon={CircleCheck} title="No dead letters" />}
            columns={[
              {
                title: "Rejected",
                sort: letter => letter.rejected_at_ms,
                cell: letter => <Time ms={letter.rejected_at_ms} ago />,
              },
              { title: "Event", cell: ({ event }) => <code className="cause">{event?.id}</code> },
              {
                title: "Conversation",
                cell: letter => <ConversationLink id={messageOf(letter).conversation_id} />,
              },
              { title: "Seq", end: true, cell: letter => messageOf(letter).seq },
              { title: "Status", end: true, cell: letter => letter.status ?? "none" },
              {
                title: "Actions",
                end: true,
                cell: ({ event }) => (
                  <div className="row end quiet">
                    <LetterActions ids={[event?.id ?? ""]} />
                  </div>
                ),
              },
            ]}
          />
        )}
      </Loaded>
      <More query={query} />
      <Command>carillon webhooks dead-letters list</Command>
    </Card>
  );
}

/** `which` ends the labels: "", " all" or " the first 100". With " all", the command uses `--all`. */
function LetterActions({ ids, which = "" }: { ids: string[]; which?: string }) {
  const command = (verb: string) =>
    `carillon webhooks dead-letters ${verb} ${which === " all" ? "--all" : ids.map(id => sh`${id}`).join(" ")}`;
  const letters = plural(ids.length, "dead letter");
  return (
    <>
      <Action
        method="Backend.RetryDeadLetters"
        request={{ ids }}
        label={`Retry${which}`}
        title={`Retry ${letters}`}
        command={command("retry")}
        run={async (request, reason) =>
          allAccepted(await call("Backend.RetryDeadLetters", request, { reason }))
        }
      >
        <p>
          The node posts the events again, and deletes those that your backend accepts. They arrive after
          later events.
        </p>
      </Action>
      <Action
        method="Backend.DeleteDeadLetters"
        request={{ ids }}
        label={`Delete${which}`}
        title={`Delete ${letters}`}
        command={command("delete")}
        danger
      >
        <p>Your backend will never get these events. The messages stay.</p>
      </Action>
    </>
  );
}

/** Throws unless the backend has accepted all events, so that the dialog stays and says why. */
function allAccepted(response: RetryDeadLettersResponse) {
  const left = response.events?.filter(({ result }) => result?.outcome !== "ACCEPTED") ?? [];
  if (!left.length) return response;
  // An event without a result was not posted, because the call ran out of time.
  const why = left.find(({ result }) => result)?.result?.message ?? "The time was too short. Retry.";
  throw new Error(`${plural(left.length, "event")} not accepted. ${sentence(why)}`);
}
