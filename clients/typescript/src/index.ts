// The Carillon SDK for browsers, Node.js and React Native. docs/sdks/typescript.md is its guide.
export type * from "./api.ts";
export { openChat } from "./chat.ts";
export type * as contract from "./contract.ts";
export { CarillonError } from "./errors.ts";
export { direct, threadId, threadRoot } from "./ids.ts";
export { indexedDbStore } from "./store/indexeddb.ts";
export type { KeyRange, Store, Transaction, TransactionMode } from "./store/store.ts";
