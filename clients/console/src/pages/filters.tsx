// The words and domains that users may not show to others.
//
// A filter has one pattern, and an action that the cluster applies to each text with a match. The page lists,
// adds and deletes filters, and tests a text against them.
import { useMutation } from "@tanstack/react-query";
import { ListFilter } from "lucide-react";
import { useState } from "react";
import { call, useCall } from "../api.ts";
import { Written } from "../chat/content.tsx";
import { Choice, UrlForm, Verdict } from "../chat/parts.tsx";
import type { Filter, TestFiltersResponse } from "../contract/v1.ts";
import { useUrlQuery } from "../location.ts";
import { Action } from "../ui/action.tsx";
import { Badge, Button, Card, Command, Empty, Failure, Field, Loaded, Page } from "../ui/blocks.tsx";
import { callCommand, plural, words } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";

const ACTIONS: [string, string][] = [
  ["REJECT", "Reject the text"],
  ["MASK", "Mask the match"],
  ["REPORT", "Accept it, and report it"],
];

// A filter has either a word or a domain.
const patternOf = ({ word, domain }: Filter) => word ?? domain ?? "";

/** The filters of the form, one for each line. */
const filtersOf = ({ kind = "word", patterns = "", action }: Record<string, string | undefined>) =>
  patterns
    .split("\n")
    .flatMap(line => line.trim() || [])
    .map((pattern): Filter => ({ [kind]: pattern, action: action as Filter["action"] }));

const ActionBadge = ({ action }: Filter) => (
  <Badge tone={action === "REJECT" ? "critical" : action === "MASK" ? "warning" : "info"}>
    {words(action)}
  </Badge>
);

export function FiltersPage() {
  const [{ q = "" }] = useUrlQuery();
  const query = useCall("Moderation.GetFilters", {});

  const add = (
    <Action
      method="Moderation.UpdateFilters"
      request={form => ({ filters: filtersOf(form) })}
      label="Add filters"
      title="Add filters"
    >
      <div className="row">
        <Choice
          label="Kind"
          name="kind"
          options={[
            ["word", "Words or phrases"],
            ["domain", "Domains"],
          ]}
        />
        <Choice label="Action" name="action" options={ACTIONS} />
      </div>
      <Field label="Patterns" hint="One on each line. An existing pattern gets the new action.">
        <textarea name="patterns" rows={4} required />
      </Field>
    </Action>
  );

  return (
    <Page title="Filters" about="The words and domains that users may not show to others.">
      <div className="split">
        <Card title={query.data ? plural(query.data.filters?.length, "filter") : "Filters"} actions={add}>
          <UrlForm submit="Find">
            <Field label="Pattern contains" name="q" />
          </UrlForm>
          <Loaded query={query}>
            {({ filters }) => (
              <Table
                label="Filters"
                rows={filters?.filter(filter => patternOf(filter).toLowerCase().includes(q.toLowerCase()))}
                rowKey={filter => JSON.stringify([filter.word, filter.domain])}
                empty={
                  <Empty
                    icon={ListFilter}
                    title={filters ? "No filter matches" : "The cluster has no filters"}
                  />
                }
                columns={[
                  {
                    title: "Pattern",
                    sort: patternOf,
                    cell: filter => <bdi className="cause short">{patternOf(filter)}</bdi>,
                  },
                  { title: "Kind", cell: filter => (filter.word ? "word" : "domain") },
                  { title: "A match causes", sort: filter => filter.action, cell: ActionBadge },
                  {
                    title: "Actions",
                    end: true,
                    cell: filter => (
                      <div className="quiet">
                        <Action
                          method="Moderation.UpdateFilters"
                          request={{ deleted_filters: [filter] }}
                          label="Delete"
                          title={`Delete the filter ${patternOf(filter)}`}
                        />
                      </div>
                    ),
                  },
                ]}
              />
            )}
          </Loaded>
          <Command>carillon call GetFilters</Command>
        </Card>
        <Trial version={query.dataUpdatedAt} />
      </div>
    </Page>
  );
}

/**
 * Tests a text against the filters. `version` is the time at which they were read: an older result is hidden.
 */
function Trial({ version }: { version: number }) {
  const [text, setText] = useState("");
  const test = useMutation({ mutationFn: (text: string) => call("Moderation.TestFilters", { text }) });
  return (
    <Card title="Try a text" about="Nothing is stored or reported.">
      <form className="stack" onSubmit={event => (event.preventDefault(), test.mutate(text))}>
        <Field label="Text of a message">
          <textarea
            rows={3}
            dir="auto"
            required
            value={text}
            onChange={event => setText(event.target.value)}
          />
        </Field>
        <div className="row">
          <Button type="submit" kind="primary" aria-disabled={test.isPending}>
            Test
          </Button>
        </div>
      </form>
      {test.error && <Failure error={test.error} />}
      {test.data && test.variables === text && test.submittedAt >= version && (
        <Outcome written={text} {...test.data} />
      )}
      <Command>{callCommand("TestFilters", { text: text || "TEXT" })}</Command>
    </Card>
  );
}

/** `written` is the tested text, to which the positions of the matches refer. `text` is what others see. */
function Outcome({ written, rejected, text, matches = [] }: TestFiltersResponse & { written: string }) {
  const isReported = matches.some(({ filter }) => filter?.action === "REPORT");
  const title = rejected
    ? "Rejected"
    : !matches.length
      ? "No filter matches"
      : `Accepted${isReported ? " and reported" : ""}. Others see:`;

  return (
    <>
      <Verdict tone={rejected ? "critical" : matches.length ? "warning" : "good"} title={title}>
        {matches.length > 0 && <Written>{text}</Written>}
      </Verdict>
      <Table
        label="Matches"
        rows={matches}
        step={10}
        columns={[
          {
            title: "Match",
            // The cluster counts in UTF-16 code units, as `slice` does. Its JSON leaves out 0.
            cell: ({ start = 0, length = 0 }) => (
              <bdi className="written">{written.slice(start, start + length)}</bdi>
            ),
          },
          { title: "Filter", cell: ({ filter = {} }) => <bdi className="written">{patternOf(filter)}</bdi> },
          { title: "Causes", cell: ({ filter }) => <ActionBadge {...filter} /> },
        ]}
      />
    </>
  );
}
