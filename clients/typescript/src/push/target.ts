// Keeps the cluster's push target of this device equal to the wanted one. The key `p` of the store has the
// wanted one, so that a change survives a time without a network, and a restart.
//
// A push target says where the device's notifications go. The key has one of three states: a target to set,
// an empty target whose deletion is not confirmed yet, or no value. The browser's and the native push code
// share this class.
import type { SetPushTargetRequest } from "../contract.ts";
import type { Device } from "../device.ts";
import { CarillonError, retryMs } from "../errors.ts";
import { only } from "../store/records.ts";
import { isRejection, pause, serial } from "../tasks.ts";

/** The age from which a new stream repeats the registration: the cluster may have deleted the target. */
const REGISTRATION_AGE_MS_MAX = 24 * 3_600_000;

/** A request without its device. An empty one deletes the target. */
export type Target = Omit<SetPushTargetRequest, "device_id">;

/** Whether it turns notifications on. Each real target has a key, or says that it needs none. */
const isWanted = (target?: Target) => Boolean(target?.public_key || target?.unencrypted);

export const notConfigured = (what: string) =>
  new CarillonError(
    "failed_precondition",
    `cannot set the push target: the cluster has no ${what}; see docs/operate/push.md`,
    "PUSH_NOT_CONFIGURED",
  );

export class TargetSync {
  readonly #device: Device;
  /** Runs one attempt at a time, so that an older target cannot overtake a newer one. */
  readonly #inTurn = serial();
  /** What this process has sent. Each start sends the target again, because the cluster may have deleted it. */
  #sent = "";
  #sentAtMs = 0;
  #isRetrying = false;

  constructor(device: Device) {
    this.#device = device;
  }

  /** The wanted target, unless notifications are off. */
  async wanted() {
    const target = await this.#device.read(({ untyped }) => untyped.get<Target>("p"));
    return isWanted(target) ? target : undefined;
  }

  /** Stores a target, and sends it if the chat is online. Throws a rejection; retries all else later. */
  async set(target: Target) {
    await this.#device.write(async ({ untyped }) => untyped.put("p", target), "durable");
    await this.#attempt().catch(error => {
      if (isRejection(error)) throw error;
      this.send();
    });
  }

  /** Sends the stored target in the background, unless the cluster has it. */
  async send() {
    if (this.#isRetrying) return;
    this.#isRetrying = true;
    const device = this.#device;
    for (let tried = 0; ; tried++) {
      try {
        await this.#attempt();
        break;
      } catch (error) {
        if (!(error as CarillonError).isTransient) {
          device.report(error);
          break;
        }
        await pause(retryMs(tried, error as CarillonError), device.ended.signal);
      }
    }
    this.#isRetrying = false;
  }

  #attempt() {
    const device = this.#device;
    return this.#inTurn(async () => {
      // Offline is no failure: the push code calls `send` for each new stream, through `whenOnline`.
      if (device.status.state !== "online") return;
      const [target, generation] = await device.read(
        async records => [await records.untyped.get<Target>("p"), records.device.historyGeneration] as const,
      );
      // A restore from a backup may have lost the target. It changes the generation, so the target goes
      // again.
      const sent = JSON.stringify([target, generation]);
      const nowMs = Date.now();
      if (!target || (sent === this.#sent && nowMs - this.#sentAtMs < REGISTRATION_AGE_MS_MAX)) return;
      const isDeletion = !isWanted(target);
      // A cluster without push has no target, so a deletion needs no call there.
      if (device.status.features.includes("push"))
        await device.call("SetPushTarget", { ...target, device_id: device.id });
      else if (!isDeletion) throw notConfigured("section [push]");
      this.#sent = sent;
      this.#sentAtMs = nowMs;
      if (!isDeletion) return;
      // The deletion is done, so its record goes, unless `set` has stored a new target meanwhile.
      await device.write(async ({ untyped }) => {
        if (!isWanted(await untyped.get<Target>("p"))) untyped.delete(only("p"));
      });
    });
  }
}

/** Calls back now if the chat is online, and after each new stream. */
export function whenOnline(device: Device, callback: () => void) {
  const check = () => device.status.state === "online" && callback();
  device.listen(signal => signal.type === "statusChanged" && check());
  check();
}
