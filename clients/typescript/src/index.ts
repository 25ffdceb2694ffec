export type * from "./api.ts";
export type * as contract from "./contract.ts";
export { CarillonError, direct } from "./connection.ts";
export declare function openChat(options: import("./api.ts").ChatOptions): Promise<import("./api.ts").Chat>;
