import type * as contract from "../../src/contract.ts";

type Entry = contract.Message & { seq: number };

/** One conversation as the cluster keeps it for one user. Each result is a copy of its moment. */
export class SimulatedConversation {
  readonly id = "team";
  readonly entries: Entry[] = [];
  readonly hidden = new Set<number>();
  /** The message that each revision has changed. */
  readonly changedSeqs: number[] = [];

  get revision() {
    return this.changedSeqs.length;
  }

  get visible() {
    return this.entries.filter(entry => !entry.unlisted && !this.hidden.has(entry.seq));
  }

  append(message: contract.Message): Entry {
    const entry = { ...message, conversation_id: this.id, seq: this.entries.length + 1 };
    this.entries.push(entry);
    return entry;
  }

  /** Changes a message, and returns the frame for the watchers. */
  change(seq: number, fields: contract.Message): contract.MessagesUpdated {
    const message = {
      ...this.entries[seq - 1]!,
      ...fields,
      annotations: { revision: this.changedSeqs.push(seq) },
    };
    this.entries[seq - 1] = message;
    return {
      conversation_id: this.id,
      after_revision: this.revision - 1,
      revision: this.revision,
      messages: [message],
    };
  }

  hide(seq: number): contract.Message {
    this.hidden.add(seq);
    return { conversation_id: this.id, seq, deletion: { reason: "HIDDEN" } };
  }

  list(request: contract.ListMessagesRequest, pageSize: number): contract.ListMessagesResponse {
    const { before_seq, after_seq, around_seq, changed_after_revision, min_seq = 0 } = request;
    const last_seq = this.entries.length;
    const common = { first_seq: 1, last_seq, revision: this.revision };
    const revisionOf = (entry: Entry) => entry.annotations?.revision ?? 0;
    const page = (all: Entry[]) =>
      [all.slice(0, pageSize), all.length > pageSize ? "more" : undefined] as const;
    if (changed_after_revision !== undefined) {
      const changed = this.visible.filter(
        entry => entry.seq >= min_seq && revisionOf(entry) > changed_after_revision,
      );
      const [messages, next_page_token] = page(
        changed.sort((one, other) => revisionOf(one) - revisionOf(other)),
      );
      return {
        ...common,
        messages,
        next_page_token,
        ...(next_page_token && { revision: revisionOf(messages.at(-1)!) }),
      };
    }
    if (after_seq !== undefined) {
      const [messages, next_page_token] = page(this.visible.filter(entry => entry.seq > after_seq));
      const covered_to = next_page_token ? messages.at(-1)!.seq : last_seq;
      return { ...common, messages, next_page_token, covered_from: after_seq + 1, covered_to };
    }
    const later = around_seq ? this.visible.filter(entry => entry.seq > around_seq) : [];
    const covered_to = Math.min(last_seq, (later[pageSize >> 1]?.seq ?? before_seq ?? Infinity) - 1);
    const [messages, next_page_token] = page(this.visible.filter(entry => entry.seq <= covered_to).reverse());
    return {
      ...common,
      messages,
      next_page_token,
      covered_from: next_page_token ? messages.at(-1)!.seq : 1,
      covered_to,
    };
  }
}
