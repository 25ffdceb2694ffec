import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { chromium, type Page } from "playwright-core";
import { launchOptions, servePage } from "../test/support/browser.ts";
import { startCluster, type Cluster } from "../test/support/cluster.ts";

/** Runs `work` in a tab of a new browser. It has the profile of the last one, unless `erases` is set. */
export type InBrowser = <Result>(work: (tab: Page) => Promise<Result>, erases?: boolean) => Promise<Result>;

export async function benchmark(run: (cluster: Cluster, inBrowser: InBrowser) => Promise<void>) {
  const [cluster, site] = await Promise.all([startCluster(), servePage()]);
  const profile = mkdtempSync(join(tmpdir(), "carillon-benchmark-"));
  try {
    await run(cluster, async (work, erases) => {
      if (erases) rmSync(profile, { recursive: true });
      const context = await chromium.launchPersistentContext(profile, launchOptions());
      return site
        .openTab(context)
        .then(work)
        .finally(() => context.close());
    });
  } finally {
    site.stop();
    await cluster.stop();
    rmSync(profile, { recursive: true });
  }
}

export const median = (values: number[]) => values.toSorted((one, other) => one - other)[values.length >> 1]!;
