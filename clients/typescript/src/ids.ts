/** 32 random hex digits. */
export const randomId = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, "0")).join("");

/** The full id of the direct conversation of two users. Calls also take `@bob`, but messages have this id. */
export const direct = (user: string, other: string) => "direct:" + [user, other].sort().join(",");
