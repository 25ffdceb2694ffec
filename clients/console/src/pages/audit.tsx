// Who did or read what?
//
// The page lists the audit log: the calls of API keys and operators. Its filter is in the URL. One record
// counts equal calls, with the number of each result.
import { ScrollText } from "lucide-react";
import { useMemo } from "react";
import { now } from "../api.ts";
import { Choice, flags, NoMatch, PERIODS, secondsOf, UrlForm, useFilteredPages } from "../chat/parts.tsx";
import { href, useUrlQuery } from "../location.ts";
import { Badge, Card, Command, Empty, Field, Loaded, Page, Time } from "../ui/blocks.tsx";
import { count, sum } from "../ui/format.ts";
import { More, Table } from "../ui/table.tsx";

/** The start of an actor, which says how the caller has signed in: "api-key" in "api-key/shop". */
const KIND = /^((?:console\/)?[^/]+)\//;

export function AuditPage() {
  const [filter] = useUrlQuery();
  const { target, by, since } = filter;
  // The time is part of the request, so a new one on each render would repeat the read without end.
  const since_ms = useMemo(() => (since ? now() - 1_000 * secondsOf(since) : undefined), [since]);
  const query = useFilteredPages("Admin.ListAuditRecords", { target, actor: by, since_ms }, "records");
  /** A link that adds one value to the filter. */
  const narrow = (name: string, value = "", text = value) => (
    <a href={href("audit", undefined, { ...filter, [name]: value })}>{text}</a>
  );

  return (
    <Page title="Audit" about="Who did or read what?">
      <Card title="Records" about="Newest first. Equal calls in a short time share a record.">
        <UrlForm submit="Filter">
          <Field label="Person or key" name="by" />
          <Field label="Target" name="target" placeholder="user/bob, or conversation/team" />
          <Choice label="In the last" name="since" options={[["", "Any time"], ...PERIODS]} />
        </UrlForm>
        <Loaded query={query}>
          {pages => (
            <Table
              label="Audit records"
              rows={pages.flatMap(page => page.records ?? [])}
              // The table shows all loaded rows. `More` below loads further pages from the cluster.
              step={Infinity}
              empty={
                <NoMatch query={query}>
                  <Empty icon={ScrollText} title="No record matches" />
                </NoMatch>
              }
              columns={[
                {
                  title: "What",
                  cell: ({ method, reason, arguments: values }) => (
                    <div className="cause">
                      <b>{method}</b>
                      {values && <small className="muted">{values}</small>}
                      {reason && <q dir="auto">{reason}</q>}
                    </div>
                  ),
                },
                {
                  title: "Who",
                  // The credential proves `actor`. `on_behalf_of` is only what the caller claims.
                  cell: ({ actor = "", on_behalf_of: person, address }) => (
                    <div className="cause short">
                      {narrow("by", actor, actor.replace(KIND, ""))}
                      <small className="muted">
                        {[KIND.exec(actor)?.[1], address, person && `says it is ${person}`]
                          .filter(Boolean)
                          .join(" · ")}
                      </small>
                    </div>
                  ),
                },
                {
                  title: "Target",
                  cell: record => <div className="cause short">{narrow("target", record.target)}</div>,
                },
                { title: "Time", cell: record => <Time ms={record.first_at_ms} /> },
                {
                  title: "Result",
                  cell: ({ results = [], calls = 0 }) => (
                    <div className="row">
                      {results.map(({ result, calls = 0 }) => (
                        <Badge key={result} tone={result === "OK" ? "neutral" : "warning"}>
                          {result} {calls > 1 && `× ${count(calls)}`}
                        </Badge>
                      ))}
                      {calls > sum(results, result => result.calls) && (
                        <Badge tone="info">no result yet</Badge>
                      )}
                    </div>
                  ),
                },
              ]}
            />
          )}
        </Loaded>
        <More query={query} />
        <Command>{`carillon admin audit${flags({ by, target, since })}`}</Command>
      </Card>
    </Page>
  );
}
