// The page of tenants.
import { expect, test } from "vitest";
import { checkScreen, open, shareCluster } from "./harness.ts";
import { button, confirm, people, see } from "./people.ts";

const cluster = await shareCluster({ tenants: true });
const { send, name } = people(cluster);

test("a tenant shows its budgets and its users, and then its suspension and its erasure", async () => {
  for (const user of ["acme.ann", "globex.eve"]) await name(user, user);
  await send("acme.ann", "@acme.bob", "Hello");
  await cluster.call("Backend.UpdateTenant", { tenant: "acme", budgets: { streams_max: 1_234 } });
  const page = await open(cluster, "/tenants");
  const link = (name: string) => page.getByRole("link", { name, exact: true });
  await link("globex").waitFor();
  await checkScreen(page, "tenants");

  await link("acme").click();
  await see(page, "1,234");
  await link("acme.ann").waitFor();
  expect(await link("globex.eve").count()).toBe(0);
  await button(page, "Suspend").click();
  await confirm(page, "unpaid");
  await button(page, "Resume").waitFor();

  await cluster.call("Backend.EraseTenant", { tenant: "acme" });
  await see(page, "Hidden from all answers");
  await checkScreen(page, "tenant");
});
