// What bots and scripts need. Import all else from @carillon/client.
export { flush } from "./flush.ts";
export { incoming, type Incoming } from "./incoming.ts";
