// Real nodes on loopback ports. Needs CARILLON_BIN_DIR, which scripts/environment.sh sets.
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { hash, randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { request as http } from "playwright-core";
import { vi } from "vitest";
import type { Method, Request, Response } from "../src/api.ts";

const READY_MS_MAX = 60_000;
const PORT_TRIES_MAX = 100;
const ROLES = ["viewer", "admin", "developer", "moderator", "agent", "auditor"] as const;
/** Each role has a person with its name. Mia is a second moderator. */
export type Person = (typeof ROLES)[number] | "mia";

// Tests fill conversations at once, on a machine that may be busy.
const CLIENTS = `[clients]
sends_per_s = 0
calls_per_s = 0
device_sends_per_s = 0
device_calls_per_s = 0
conversation_sends_per_s = 0
work_ms_per_s = 0
load_shedding_delay = "0s"
`;

const taken = new Set<number>();

/** A free port below those of outgoing connections, so that no client takes it before its server. */
export async function freePort() {
  for (let tried = 0; tried < PORT_TRIES_MAX; tried++) {
    const [port, server] = [randomInt(21_000, 32_000), createServer()];
    if (taken.has(port)) continue;
    taken.add(port);
    if (await once(server.listen(port, "127.0.0.1"), "listening").catch(() => false)) {
      await once(server.close(), "close");
      return port;
    }
  }
  throw new Error("found no free port");
}

interface Options {
  nodes?: number;
  shards?: number;
  /** Ids begin with a tenant and a dot. */
  tenants?: boolean;
  /** With TLS and a login, in place of development mode. */
  secure?: boolean;
  /** More configuration. It may extend `[console]` with tables such as `[console.oidc]`. */
  sections?: (cluster: Cluster) => string;
}

const listenAddresses = async () => {
  const addresses = { client: "", peer: "", http: "", web: "", console: "" };
  for (const name in addresses) addresses[name as "web"] = `127.0.0.1:${await freePort()}`;
  return addresses;
};
const toml = (table: object) =>
  Object.entries(table)
    .map(([name, value]) => `${name} = ${JSON.stringify(value)}\n`)
    .join("");

export class Cluster {
  readonly directory = mkdtempSync(`${tmpdir()}/carillon-console-`);
  /** Node 1 is the first. */
  readonly nodes: { listen: Awaited<ReturnType<typeof listenAddresses>>; process?: ChildProcess }[] = [];
  #secret = randomBytes(16).toString("hex");
  #client = http.newContext({ ignoreHTTPSErrors: true });
  #options: Options = {};

  /** Starts nodes in the zones a, b and c, and waits until they serve. */
  static async start(options: Options = {}) {
    const [cluster, { nodes = 1, shards = 4 }] = [new Cluster(), options];
    cluster.#options = options;
    if (options.secure) cluster.#writeCredentials();
    while (cluster.nodes.length < nodes) cluster.nodes.push({ listen: await listenAddresses() });
    const peers = cluster.nodes.map(
      ({ listen }, index) =>
        `[[initial_peers]]\n${toml({ node_id: index + 1, peer_address: listen.peer, client_address: listen.client })}`,
    );
    const shape = `[cluster]\n${toml({ shards, replication_factor: Math.min(3, nodes), ...(options.tenants && { tenant_separator: "." }) })}`;
    await Promise.all(
      peers.map((_, index) => cluster.#run(index + 1, `node_id = ${index + 1}\n${peers.join("")}${shape}`)),
    );
    return cluster;
  }

  /** The address of a port of a node. */
  url(port: "console" | "web" | "client" = "console", nodeId = 1) {
    return `${this.#options.secure ? "https" : "http"}://${this.nodes[nodeId - 1]!.listen[port]}`;
  }

  /** In a secure cluster: the API key of a person, or of the backend. */
  apiKey(name: Person | "backend") {
    return `carillon_${hash("sha256", this.#secret + name, "base64url")}`;
  }

  /** Makes a call beside the console. Calls of Chat need `user`, and calls of Admin development mode. */
  async call<M extends Method>(method: M, data: Request<M>, user?: string): Promise<Response<M>> {
    const isAdmin = method.startsWith("Admin.");
    const origin = this.url(isAdmin ? "console" : "web");
    const headers = {
      ...(isAdmin && { origin }),
      ...(user && { "carillon-user": user }),
      ...(this.#options.secure && { authorization: `Bearer ${this.apiKey("backend")}` }),
    };
    const url = `${origin}/carillon.${isAdmin ? "admin." : ""}v1.${method.replace(".", "/")}`;
    const response = await (await this.#client).post(url, { headers, data });
    if (!response.ok()) throw new Error(`${method} failed: ${await response.text()}`);
    return response.json();
  }

  /** Runs a command that the console shows. A shell splits it into words, as for a user who pastes it. */
  paste(line: string) {
    const words = execFileSync("sh", ["-c", `printf '%s\\0' ${line}`], { encoding: "utf8" }).split("\0");
    return this.command(...words.slice(1, -1));
  }

  /** Runs `carillon` as the admin olga, and returns its output. */
  command(...words: string[]) {
    const env = { ...process.env, CARILLON_ENDPOINTS: this.url("client") };
    const files = "--ca ca.pem --certificate admin.pem --key admin.key".split(" ");
    return execFileSync(
      `${process.env.CARILLON_BIN_DIR}/carillon`,
      [...words, ...(this.#options.secure ? files : [])],
      {
        cwd: this.directory,
        encoding: "utf8",
        stdio: "pipe",
        env,
      },
    );
  }

  /** Adds a node to a cluster in development mode. */
  async join() {
    const { join_token: token } = JSON.parse(this.command("admin", "join-token", "-o", "json"));
    const nodeId = this.nodes.push({ listen: await listenAddresses() });
    await this.#run(nodeId, `[join]\n${toml({ peers: [this.nodes[0]!.listen.peer], token })}`);
  }

  async kill(nodeId: number) {
    const child = this.nodes[nodeId - 1]!.process;
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  async stop() {
    await Promise.all(this.nodes.map((_, index) => this.kill(index + 1)));
    await (await this.#client).dispose();
    rmSync(this.directory, { recursive: true });
  }

  async #run(nodeId: number, start: string) {
    const [node, path, { secure, sections }] = [this.nodes[nodeId - 1]!, this.directory, this.#options];
    const login = {
      tls: { ca: `${path}/ca.pem`, certificate: `${path}/node.pem`, key: `${path}/node.key` },
      auth: { api_keys: `${path}/api-keys.toml` },
      console: { session_keys: `${path}/session-keys`, url: this.url("console", nodeId) },
    };
    const tables = {
      listen: node.listen,
      placement: { zone: "abc"[(nodeId - 1) % 3] },
      ...(secure && login),
    };
    const file = `${path}/node-${nodeId}`;
    writeFileSync(
      `${file}.toml`,
      toml({ cluster_name: "chat", data_dir: file }) +
        start +
        Object.entries(tables)
          .map(([name, table]) => `[${name}]\n${toml(table)}`)
          .join("") +
        CLIENTS +
        (sections?.(this) ?? ""),
    );
    await this.restart(nodeId);
  }

  /** Starts a node that does not run, with its configuration and its data. */
  async restart(nodeId: number) {
    const [node, file, { secure }] = [
      this.nodes[nodeId - 1]!,
      `${this.directory}/node-${nodeId}`,
      this.#options,
    ];
    const log = openSync(`${file}.log`, "a");
    const command = [`${process.env.CARILLON_BIN_DIR}/carillon-node`, "--config", `${file}.toml`];
    command.push("--existing-cluster=");
    // The node ends with the tests, also if they are killed.
    const child = spawn("setpriv", ["--pdeathsig", "KILL", ...command, ...(secure ? [] : ["--dev"])], {
      stdio: ["ignore", log, log],
    });
    node.process = child;
    const isReady = () =>
      fetch(`http://${node.listen.http}/readyz`).then(
        ({ ok }) => ok,
        () => false,
      );
    await vi.waitUntil(async () => child.exitCode !== null || (await isReady()), READY_MS_MAX);
    if (child.exitCode !== null)
      throw new Error(`node ${nodeId} has exited:\n${readFileSync(`${file}.log`)}`);
  }

  /** Writes ca.pem, node.pem and admin.pem with their keys, the API keys and the session key. */
  #writeCredentials() {
    const issue = (name: string, more = "") =>
      execFileSync(
        "openssl",
        `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name} -keyout ${name}.key -out ${name}.pem${more}`.split(
          " ",
        ),
        { cwd: this.directory, stdio: "pipe" },
      );
    const signed =
      " -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth" +
      " -addext subjectAltName=IP:127.0.0.1,URI:carillon://chat/";
    issue("ca");
    issue("node", `${signed}node/all`);
    issue("admin", `${signed}admin/olga`);
    const key = (name: Person | "backend", rights: object) =>
      `[[keys]]\n${toml({ name, sha256: hash("sha256", this.apiKey(name)), ...rights })}`;
    const keys = ROLES.map(role => key(role, { scopes: [], console_roles: [role] }));
    keys.push(key("mia", { scopes: [], console_roles: ["moderator"] }));
    keys.push(key("backend", { scopes: ["users", "chat.read", "chat.write", "moderation"] }));
    writeFileSync(`${this.directory}/api-keys.toml`, keys.join(""));
    writeFileSync(`${this.directory}/session-keys`, this.#secret);
  }
}
