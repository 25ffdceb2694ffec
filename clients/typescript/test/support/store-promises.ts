import type { Store } from "../../src/index.ts";

/** Uses each function of a store, and returns what it has read. A page runs its source, so it has no imports. */
export async function exerciseStore(store: Store) {
  await store.transaction("durable", async transaction => {
    for (const key of ["a 2", "a 1", "a!", "a 3", "a"]) transaction.put(key, { key });
    transaction.put("bytes", new Uint8Array([0, 255]));
  });
  const failure = await store
    .transaction("write", async transaction => {
      transaction.put("a 1", "replaced");
      transaction.put("a 0", "added");
      transaction.delete(["a 2", "a!"]);
      throw new Error(await transaction.get<string>("a 1"));
    })
    .catch(error => error.message);
  // Each transaction reads what the previous one has written.
  const count = () =>
    store.transaction("write", async one => one.put("n", ((await one.get<number>("n")) ?? 0) + 1));
  await Promise.all([count(), count(), count()]);
  const read = await store.transaction("write", async transaction => {
    const keys = async (from: string, to: string, limit: number, reverse?: boolean) =>
      (await transaction.scan<{ key: string }>([from, to], limit, reverse)).map(value => value.key);
    const before = [await keys("a 0", "a 3", 9), await keys("a", "a!", 2), await keys("a", "a 3", 2, true)];
    const empty = [await keys("a 3", "a 1", 9), await keys("a", "a!", 0)];
    transaction.delete(["a 1", "a 2"]);
    transaction.delete(["z", "a"]);
    const bytes = [...(await transaction.get<Uint8Array>("bytes"))!];
    return { before, empty, after: await keys("a", "a!", 9), bytes, count: await transaction.get("n") };
  });
  await store.close();
  return { failure, ...read };
}

export const EXERCISED = {
  failure: "replaced",
  before: [
    ["a 1", "a 2", "a 3"],
    ["a", "a 1"],
    ["a 3", "a 2"],
  ],
  empty: [[], []],
  after: ["a", "a 3", "a!"],
  bytes: [0, 255],
  count: 3,
};
