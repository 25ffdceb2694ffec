/** The messages of the contract. */

export * from "./generated/carillon/v1/backend_pb.js";
export * from "./generated/carillon/v1/chat_pb.js";
export * from "./generated/carillon/v1/moderation_pb.js";
