// What does each tenant use, and what may it use?
//
// A tenant is one customer of the app: all users and conversations whose ids begin with its name. Without a
// name in the URL, the page lists the tenants. Only the command line erases one.
import { Building2, User } from "lucide-react";
import { useCall, usePages } from "../api.ts";
import { enumWords, NoMatch, Refresh, useFilteredPages, WATCH_MS } from "../chat/parts.tsx";
import type { Tenant, TenantErasure } from "../contract/v1.ts";
import { href, useId } from "../location.ts";
import { Action } from "../ui/action.tsx";
import { Badge, Bar, Card, Command, Empty, Facts, Loaded, Page, Time } from "../ui/blocks.tsx";
import { bytes, callCommand, count, plural } from "../ui/format.ts";
import { More, Table } from "../ui/table.tsx";
import { USER_COLUMNS } from "./user.tsx";

export function TenantsPage() {
  const name = useId();
  return name ? <OneTenant key={name} name={name} /> : <Tenants />;
}

function State({ tenant: { suspended, erasure } }: { tenant: Tenant }) {
  if (erasure)
    return <Badge tone="critical">{erasure.state === "ERASURE_STATE_RUNNING" ? "erasing" : "erased"}</Badge>;
  return suspended ? <Badge tone="warning">suspended</Badge> : <Badge>active</Badge>;
}

const figure = (title: string, field: keyof NonNullable<Tenant["usage"]>, format = count) => ({
  title,
  cell: ({ usage }: Tenant) => format(usage?.[field]),
  sort: ({ usage }: Tenant) => usage?.[field],
  end: true,
});
const USAGE = [
  figure("Streams", "streams"),
  figure("Messages today", "messages_today"),
  figure("Stored today", "stored_bytes_today", bytes),
  figure("Messages in total", "messages_total"),
  figure("Stored in total", "stored_bytes_total", bytes),
];
const ABOUT_USAGE = "The numbers are approximate. A day is a UTC day, and deletions lower no number.";

function Tenants() {
  const query = usePages("Backend.ListTenants", {});
  return (
    <Page title="Tenants" about="What does each tenant use?" actions={<Refresh />}>
      <Card title="Usage" about={ABOUT_USAGE}>
        <Loaded query={query}>
          {pages => (
            <Table<Tenant>
              label="Tenants"
              rows={pages.flatMap(page => page.tenants ?? [])}
              step={Infinity}
              empty={<Empty icon={Building2} title="No tenant yet" />}
              columns={[
                { title: "Tenant", cell: ({ name }) => <a href={href("tenants", name)}>{name}</a> },
                { title: "State", cell: tenant => <State tenant={tenant} /> },
                ...USAGE,
              ]}
            />
          )}
        </Loaded>
        <More query={query} />
        <Command>{callCommand("ListTenants", {})}</Command>
      </Card>
    </Page>
  );
}

function OneTenant({ name }: { name: string }) {
  const query = useCall("Backend.GetTenant", { tenant: name }, { live: WATCH_MS });
  const found = query.data?.tenant;
  const actions = (
    <>
      <Refresh />
      {found && found.erasure?.state !== "ERASURE_STATE_RUNNING" && <Suspension tenant={found} />}
    </>
  );

  return (
    <Page title={name} about={found ? <State tenant={found} /> : "Tenant"} actions={actions}>
      <Loaded query={query} everyMs={WATCH_MS}>
        {({ tenant = {} }) => (
          <>
            {tenant.erasure && <Erasure {...tenant.erasure} />}
            <div className="columns">
              <Card title="Usage" about={ABOUT_USAGE}>
                <Facts>{Object.fromEntries(USAGE.map(({ title, cell }) => [title, cell(tenant)]))}</Facts>
              </Card>
              <Budgets {...tenant} />
            </div>
            <Users name={name} />
          </>
        )}
      </Loaded>
      <Command>{callCommand("GetTenant", { tenant: name })}</Command>
    </Page>
  );
}

function Suspension({ tenant: { name, suspended } }: { tenant: Tenant }) {
  const label = suspended ? "Resume" : "Suspend";
  return (
    <Action
      method="Backend.UpdateTenant"
      request={{ tenant: name, suspended: !suspended }}
      label={label}
      title={`${label} ${name}`}
      danger={!suspended}
    >
      <p>Its users and its tenant keys {suspended ? "can" : "cannot"} connect and call afterwards.</p>
    </Action>
  );
}

function Budgets({ budgets = {}, effective_budgets = {}, retention_days }: Tenant) {
  const budget = (field: keyof typeof budgets, format = count) =>
    (effective_budgets[field] ? format(effective_budgets[field]) : "unlimited") +
    (budgets[field] === undefined ? " (default)" : "");
  return (
    <Card title="Budgets">
      <Facts>
        {{
          "Streams on each node": budget("streams_max"),
          "Messages a second on each node": budget("sends_per_s"),
          "Stored in a day": budget("stored_bytes_per_day", bytes),
          Retention: retention_days ? plural(retention_days, "day") : "unlimited",
        }}
      </Facts>
    </Card>
  );
}

function Erasure({ state, percent = 0, requested_at_ms, hidden_at_ms }: TenantErasure) {
  return (
    <Card title="Erasure">
      <Facts>
        {{
          State: enumWords(state, 2),
          Progress: state === "ERASURE_STATE_RUNNING" && (
            <>
              {percent} % <Bar part={percent} whole={100} />
            </>
          ),
          Requested: <Time ms={requested_at_ms} />,
          "Hidden from all answers": hidden_at_ms && <Time ms={hidden_at_ms} />,
        }}
      </Facts>
    </Card>
  );
}

function Users({ name }: { name: string }) {
  const query = useFilteredPages("Backend.ListTenantUsers", { tenant: name }, "users");
  return (
    <Card title="Users">
      <Loaded query={query}>
        {pages => (
          <Table
            label="Users"
            rows={pages.flatMap(page => page.users ?? [])}
            step={Infinity}
            empty={
              <NoMatch query={query}>
                <Empty icon={User} title="No user" />
              </NoMatch>
            }
            columns={USER_COLUMNS}
          />
        )}
      </Loaded>
      <More query={query} />
    </Card>
  );
}
