import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import type { Chat } from "../../src/api.ts";
import { Connection } from "../../src/connection/connection.ts";

export interface Cluster {
  endpoint: string;
  grpcEndpoint: string;
  /** Makes calls as a user. */
  as(user: string): Chat["call"];
  /** Kills the node, and resolves when it runs again. */
  crash(): Promise<unknown>;
  stop(): Promise<unknown>;
}

/** Starts a real node. Needs `CARILLON_BIN_DIR`, which scripts/environment.sh sets. `sections` extend its configuration. */
export async function startCluster(sections = ""): Promise<Cluster> {
  const script = fileURLToPath(new URL("cluster.py", import.meta.url));
  const child = spawn("python3", ["-B", script, sections], { stdio: ["pipe", "pipe", "inherit"] });
  const exited = once(child, "exit");
  for await (const line of createInterface({ input: child.stdout })) {
    const [endpoint, grpcEndpoint] = line.split(" ") as [string, string];
    return {
      endpoint,
      grpcEndpoint,
      as(user) {
        const connection = new Connection({ endpoints: [endpoint], user, device: "test", stream: false });
        return (method, request) => connection.call(method, request);
      },
      crash: () => (child.stdin.write("\n"), once(child.stdout.resume(), "data")),
      stop: () => (child.stdin.end(), exited),
    };
  }
  throw new Error("the node did not start: run `make build`, and source scripts/environment.sh");
}
