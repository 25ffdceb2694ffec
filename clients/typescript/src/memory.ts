// The store that keeps nothing after the app ends. Import all else from @carillon/client.
export { memoryStore } from "./store/memory.ts";
