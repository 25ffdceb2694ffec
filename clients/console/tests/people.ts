// What the tests of the pages about users and messages do beside the console.
import { randomUUID } from "node:crypto";
import type { Page } from "playwright-core";
import type { Content, CreateConversationRequest, ReportReason } from "../src/contract/v1.ts";
import type { Cluster } from "./cluster.ts";

export function people(cluster: Cluster) {
  return {
    async group(
      conversation_id: string,
      owner: string,
      member_ids: string[],
      more: CreateConversationRequest = {},
    ) {
      await cluster.call(
        "Chat.CreateConversation",
        { conversation_id, member_ids, request_id: randomUUID(), ...more },
        owner,
      );
    },
    async send(user: string, conversation_id: string, text: string | Content) {
      const content = typeof text === "string" ? { text } : text;
      const request = { conversation_id, client_message_id: randomUUID(), content };
      return (await cluster.call("Chat.SendMessage", request, user)).seq!;
    },
    report(
      reporter: string,
      conversation_id: string,
      user_id: string,
      seq: number,
      comment = "",
      reason: ReportReason = "REPORT_REASON_SPAM",
    ) {
      const request = { request_id: randomUUID(), conversation_id, user_id, seqs: [seq], reason, comment };
      return cluster.call("Chat.CreateReport", request, reporter);
    },
    name: (user_id: string, name: string) =>
      cluster.call("Backend.UpdateUsers", { users: [{ user_id, update: { name } }] }),
    /** Connects a new device, and returns the function that disconnects it. It needs development mode. */
    async connect(user_id: string, device_id: string) {
      const socket = new WebSocket(
        `${cluster.url("web").replace("http", "ws")}/carillon.v1.Chat/Connect`,
        "carillon.v1.json",
      );
      socket.onopen = () =>
        socket.send(JSON.stringify({ hello: { user_id, device_id, platform: "ios", client: "acme/2.1" } }));
      await new Promise((welcomed, failed) =>
        Object.assign(socket, { onmessage: welcomed, onerror: failed }),
      );
      return () => new Promise(closed => Object.assign(socket, { onclose: closed }).close());
    },
  };
}

export const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
export const see = (page: Page, text: string | RegExp) => page.getByText(text).first().waitFor();

/** Confirms the open dialog, and returns the command that it has shown. */
export async function confirm(page: Page, reason = "") {
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Reason").fill(reason);
  const command = await dialog.locator(".command code").innerText();
  await page.keyboard.press("Enter");
  await dialog.waitFor({ state: "detached" });
  return command;
}
