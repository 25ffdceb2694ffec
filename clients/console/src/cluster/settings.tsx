// The cluster's settings, with a dialog to change each.
//
// On Kubernetes, the operator is the manager of some settings: it sets them from its resource `ImCluster`,
// and would undo a change made here. For those, the dialog shows a `kubectl patch` instead.
import { useCall } from "../api.ts";
import type { ClusterSettings, UpdateClusterSettingsRequest } from "../contract/admin.ts";
import { Action } from "../ui/action.tsx";
import { Badge, Card, Field, Loaded } from "../ui/blocks.tsx";
import { count, sh } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";
import { useKubectl } from "./state.tsx";

type Name = Exclude<keyof ClusterSettings, "rules" | "manager">;
/** The field of the `ImCluster` that holds a setting, and its value there. By default that is a number. */
type Spec = [path: string, value?: (text: string) => unknown];

const zonesOf = (text: string) => text.split(/[\s,]+/).filter(Boolean);

// prettier-ignore
const SETTINGS: Record<Name, [meaning: string, spec?: Spec]> = {
  replication_factor: ["Replicas of each shard", ["replicationFactor"]],
  shards_min: ["Fewest shards", ["shards"]],
  shards_max: ["Most shards that automatic splits create", ["placement.splitting.maxShards"]],
  split_size_gib: ["Size at which a shard splits, GiB; 0: never", ["placement.splitting.size", gib => `${gib}Gi`]],
  split_load_commands_per_s: ["Commands per second at which a shard splits; 0: never", ["placement.splitting.commandsPerSecond"]],
  // The resource has the opposite flag, `paused`.
  rebalance: ["Balance replicas and leaders", ["placement.rebalancing.paused", text => text !== "true"]],
  preferred_leader_zones: ["Zones of the leaders, best first", ["placement.preferredLeaderZones", zonesOf]],
  concurrent_moves_max: ["Concurrent moves in the cluster", ["placement.rebalancing.maxMoves"]],
  concurrent_moves_per_node_max: ["Concurrent moves of a node", ["placement.rebalancing.maxMovesPerNode"]],
  snapshot_kib_per_s_max: ["Rate of a node's snapshots, KiB/s", ["placement.rebalancing.rate", kib => `${kib}Ki`]],
  unavailable_after_s: ["Seconds until an unreachable node gets no new replicas"],
  lost_after_s: ["Seconds until an unreachable node is marked as lost", ["failureReplacement.after", seconds => `${seconds}s`]],
  lost_nodes_max: ["Lost nodes that are not replaced yet", ["failureReplacement.maxAtOnce"]],
  finalize_upgrade_after_s: ["Seconds until an upgrade is finalized; 0: never", ["updateStrategy.finalizeAfter", seconds => (seconds === "0" ? "never" : `${seconds}s`)]],
};

/** A setting's value as text. The node's JSON leaves out false, an empty list and 0. */
function textOf(settings: ClusterSettings, name: Name) {
  return String(settings[name] ?? { rebalance: false, preferred_leader_zones: "" }[name as string] ?? 0);
}

function requestOf(name: Name, text = ""): UpdateClusterSettingsRequest {
  // The list is wrapped, so that a request can tell an empty list from an unchanged one.
  if (name === "preferred_leader_zones") return { [name]: { zones: zonesOf(text) } };
  return { [name]: name === "rebalance" ? text === "true" : Number(text) };
}

/** The patch of the `ImCluster`'s spec that gives a setting this value. */
function specOf(name: Name, text = "") {
  const [path, value = Number] = SETTINGS[name][1]!;
  // "a.b" becomes { a: { b: value } }.
  return path.split(".").reduceRight((inner, field) => ({ [field]: inner }), value(text)) as object;
}

export const useSettings = () => useCall("Admin.GetClusterSettings", {}, { live: true });

export function Settings() {
  const query = useSettings();

  return (
    <Loaded query={query}>
      {({ settings = {} }) => (
        <>
          <Card title="Settings" about={settings.manager && `${settings.manager.name} manages some of them.`}>
            <Table
              label="Settings"
              rows={Object.keys(SETTINGS) as Name[]}
              columns={[
                {
                  title: "Setting",
                  cell: name => (
                    <div className="setting">
                      {SETTINGS[name][0]} <small className="muted">{name}</small>
                    </div>
                  ),
                },
                {
                  title: "Value",
                  end: true,
                  cell: name => (
                    <span className="row end">
                      {settings.manager?.settings?.includes(name) && <Badge>managed</Badge>}
                      <b>
                        {typeof settings[name] === "number"
                          ? count(settings[name])
                          : textOf(settings, name) || "any"}
                      </b>
                      <Change settings={settings} name={name} />
                    </span>
                  ),
                },
              ]}
            />
          </Card>

          {settings.rules && (
            <Card title="Placement rules">
              <Table
                label="Placement rules"
                rows={settings.rules}
                columns={[
                  { title: "Name", cell: rule => rule.name },
                  { title: "For", cell: rule => rule.conversation_id ?? rule.user_id },
                  { title: "Slot", cell: rule => rule.slot ?? 0 },
                  {
                    title: "Nodes",
                    cell: rule =>
                      `${rule.node_ids?.join(", ") ?? "any"}${rule.exclusive ? ", exclusive" : ""}`,
                  },
                  { title: "Own shard", cell: rule => (rule.isolate ? "yes" : "no") },
                ]}
              />
            </Card>
          )}
        </>
      )}
    </Loaded>
  );
}

/**
 * The button that changes a setting. For a setting that the operator manages, it shows the `kubectl` command.
 */
function Change({ settings, name }: { settings: ClusterSettings; name: Name }) {
  const kubectl = useKubectl();
  const [meaning, spec] = SETTINGS[name];
  // A setting without a `spec` has no field in the `ImCluster`, so no patch can change it.
  const isManaged = spec && settings.manager?.settings?.includes(name);
  const input = { name: "value", defaultValue: textOf(settings, name) };

  return (
    <Action
      method="Admin.UpdateClusterSettings"
      label="Change"
      title={`Change ${name}`}
      request={({ value }) => requestOf(name, value)}
      // This is the equivalent command of the CLI. `zonesOf` leaves a number or a boolean unchanged.
      command={({ value = "" }) =>
        sh`carillon admin settings --${name.replaceAll("_", "-")} ${zonesOf(value).join(",")}`
      }
      kubectl={({ value }) => (isManaged ? kubectl?.patch(specOf(name, value)) : undefined)}
    >
      <Field
        label={meaning}
        {...input}
        {...(name !== "preferred_leader_zones" && { type: "number", min: 0, required: true })}
      >
        {name === "rebalance" ? (
          <select {...input}>
            <option>true</option>
            <option>false</option>
          </select>
        ) : undefined}
      </Field>
    </Action>
  );
}
