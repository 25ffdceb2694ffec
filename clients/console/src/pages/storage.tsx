// To which time can I restore, and how full are the disks?
//
// A backup restores one point in time. The log archive has copies of the Raft logs, and restores any point
// after its base backup. The cold tier is an object store for old messages, whose files are called segments.
//
// A node's "State" is the size of its replicas' data, without the Raft log. A table's `step` is the number of
// rows that it shows at first, and `end` aligns a column at the end of the line.
import { useCall } from "../api.ts";
import { Passes } from "../cluster/passes.tsx";
import { useKubectl, useNodes } from "../cluster/state.tsx";
import { Disk, diskUsed } from "../cluster/tables.tsx";
import type { GetBackupStatusResponse, GetTiersResponse, NodeStatus, ShardTiers } from "../contract/admin.ts";
import {
  Card,
  Command,
  Facts,
  Loaded,
  NodeLink,
  Notice,
  Page,
  Prose,
  ShardLink,
  Stat,
  Time,
} from "../ui/blocks.tsx";
import { bytes, count, plural, sum } from "../ui/format.ts";
import { Table } from "../ui/table.tsx";

/** A node reads the object stores at most this often, so a shorter interval would show nothing new. */
const EVERY_MS = 30_000;

export function StoragePage() {
  const backups = useCall("Admin.GetBackupStatus", {}, { live: EVERY_MS });
  const tiers = useCall("Admin.GetTiers", {}, { live: EVERY_MS });
  const nodes = useNodes();
  return (
    <Page title="Storage">
      <Loaded query={backups} everyMs={EVERY_MS}>
        {status => <Backups status={status} />}
      </Loaded>
      <Card title="Disks">
        <Loaded query={nodes}>{({ nodes }) => <Disks nodes={nodes} />}</Loaded>
      </Card>
      <Card title="Shards">
        <Loaded query={tiers} everyMs={EVERY_MS}>
          {tiers => <ShardSizes {...tiers} />}
        </Loaded>
      </Card>
      <Card title="Passes" about="Background work that reads all data of a node, or of the cluster.">
        <Loaded query={nodes}>{({ nodes }) => <Passes nodes={nodes} />}</Loaded>
      </Card>
    </Page>
  );
}

function Disks({ nodes }: { nodes: NodeStatus[] | undefined }) {
  return (
    <Table
      label="Disks"
      rows={nodes}
      step={10}
      columns={[
        { title: "Node", cell: node => <NodeLink id={node.node_id} />, sort: node => node.node_id },
        {
          title: "State",
          end: true,
          cell: node => (node.up ? bytes(node.state_bytes) : "–"),
          sort: node => node.state_bytes,
        },
        {
          title: "Raft log",
          end: true,
          cell: node => (node.up ? bytes(node.log_bytes) : "–"),
          sort: node => node.log_bytes,
        },
        {
          title: "Free",
          end: true,
          cell: node => (node.up ? bytes(node.disk_free_bytes) : "–"),
          sort: node => node.disk_free_bytes,
        },
        {
          title: "Used",
          end: true,
          cell: node => <Disk node={node} />,
          sort: node => diskUsed(node) / (node.disk_bytes ?? 1),
        },
      ]}
    />
  );
}

/**
 * What each shard has on disk and in the cold tier. `configured` says whether the cluster has a cold tier.
 */
function ShardSizes({ configured, shards = [] }: GetTiersResponse) {
  const column = (title: string, field: keyof ShardTiers, format: (value?: number) => string) => ({
    title,
    end: true,
    cell: (shard: ShardTiers) => format(shard[field]),
    sort: (shard: ShardTiers) => shard[field],
  });

  return (
    <>
      <p className="muted">
        One replica of all shards has about {bytes(sum(shards, shard => shard.hot_bytes))} on disk, without
        the Raft log.{" "}
        {configured
          ? `The cold tier has ${plural(
              sum(shards, shard => shard.cold_messages),
              "message",
            )}.`
          : "The cluster has no cold tier, so all messages stay there."}
      </p>
      <Table
        label="Sizes of the shards"
        rows={shards.toSorted((a, b) => (b.hot_bytes ?? 0) - (a.hot_bytes ?? 0))}
        step={10}
        columns={[
          {
            title: "Shard",
            cell: shard => <ShardLink id={shard.shard_id} />,
            sort: shard => shard.shard_id,
          },
          column("On disk", "hot_bytes", bytes),
          !!configured && column("In the cold tier", "cold_bytes", bytes),
          !!configured && column("Cold messages", "cold_messages", count),
          !!configured && column("Segments", "segments", count),
        ]}
      />
    </>
  );
}

function Backups({ status }: { status: GetBackupStatusResponse }) {
  const {
    last_backup: backup,
    log_archive: archive,
    log_archive_configured,
    errors = [],
    checked_at_ms,
  } = status;
  const newestMs = Math.max(backup?.taken_at_ms ?? 0, archive?.through_ms ?? 0);
  const kubectl = useKubectl();

  return (
    <>
      {errors.map(text => (
        <Notice key={text} tone="critical">
          <Prose>{text}</Prose>
        </Notice>
      ))}
      <Stat
        label="The newest time that you can restore"
        tone={newestMs ? undefined : "warning"}
        note={
          <>
            Checked <Time ms={checked_at_ms} ago />
          </>
        }
      >
        {newestMs ? <Time ms={newestMs} /> : "None is known"}
      </Stat>
      <div className="columns">
        <Card title="Last backup">
          {backup ? (
            <Facts>
              {{
                Name: backup.name,
                Taken: <Time ms={backup.taken_at_ms} ago />,
                Size: `${bytes(backup.bytes)}, of which ${bytes(backup.new_bytes)} are new`,
                Verified: backup.verified_at_ms ? <Time ms={backup.verified_at_ms} ago /> : "never",
                "Lost segments": backup.lost_segments?.length,
                "Uploaded files": backup.omits_uploads && "not included: copy their bucket separately",
              }}
            </Facts>
          ) : (
            <p className="muted">The nodes that answer know of no backup. Create one:</p>
          )}
          <Command>
            {kubectl?.command(`carillon admin ${kubectl.name} backup create --store URL`) ??
              "carillon admin backup create --store URL"}
          </Command>
        </Card>
        <Card title="Log archive">
          {archive ? (
            <>
              <p className="muted">You can restore each point in this period.</p>
              <Facts>
                {{ From: <Time ms={archive.from_ms} />, Through: <Time ms={archive.through_ms} /> }}
              </Facts>
            </>
          ) : (
            <p className="muted">
              {log_archive_configured
                ? "The archive has no base backup yet."
                : "The cluster has none, so a restore loses all changes since the last backup."}
            </p>
          )}
        </Card>
      </div>
    </>
  );
}
