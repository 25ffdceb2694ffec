// Registers a native app for notifications. A push target says where the cluster sends them: a token of APNs
// or FCM, for example, and the device's public key. `TargetSync` stores the target, and sends it when it can.
import type { Chat } from "../api.ts";
import type { SetPushTargetRequest } from "../contract.ts";
import { CarillonError, closedError } from "../errors.ts";
import { deviceOf } from "../internals.ts";
import { serial } from "../tasks.ts";
import { deleteKey, keyFileOf, keyOf, requireWebCrypto, type KeyStorage } from "./keys.ts";
import { onSignOut } from "./sign-out.ts";
import { TargetSync, whenOnline } from "./target.ts";

const TRANSPORTS = ["apns", "fcm", "web_push_url", "webhook_token"] as const;

/** `app_id` and one transport. `web_push_url` is an endpoint of UnifiedPush. */
export type NativeTarget = Pick<SetPushTargetRequest, "app_id" | "unencrypted" | (typeof TRANSPORTS)[number]>;

/**
 * Both functions store the change, and send it when the chat is online. While it is online they fail with the
 * cluster's rejection, such as `PUSH_NOT_CONFIGURED`. Later rejections go to `onError`.
 */
export interface NativePush {
  /** Sets where this device's notifications go. Call it whenever the platform reports its token. */
  setPushTarget(target: NativeTarget): Promise<void>;
  /** Deletes the push target and its key. */
  deletePushTarget(): Promise<void>;
}

export interface NativePushOptions {
  /**
   * Gives the key to a notification service extension of iOS. Write `file` as `push-key` into a directory of
   * the App Group, where the Swift package reads it. Without `file`, delete that directory.
   */
  shareKey?: (file: Uint8Array | undefined) => unknown;
}

/** The push target of an app that decrypts itself. Create it once for each chat: `signOut` then deletes the key. */
export function nativePush(chat: Chat, keys: KeyStorage, { shareKey }: NativePushOptions = {}): NativePush {
  const device = deviceOf(chat);
  const sync = new TargetSync(device);
  // Runs the two public functions in the order of their calls.
  const inTurn = serial();
  // `signOut` waits for a key that is being created, but for no call. So the keys have a queue of their own.
  const keyTurn = serial();
  const createKey = () =>
    keyTurn(async () => {
      const key = await keyOf(keys, device.user);
      if (shareKey) await shareKey(await keyFileOf(key));
      return key;
    });
  const deleteKeys = () =>
    keyTurn(async () => {
      try {
        await deleteKey(keys);
      } finally {
        await shareKey?.(undefined);
      }
    });
  onSignOut(device, deleteKeys);
  whenOnline(device, () => sync.send());
  return {
    setPushTarget: target =>
      inTurn(async () => {
        if (TRANSPORTS.filter(name => target[name]).length !== 1) {
          const message = `cannot set the push target: pass one of ${TRANSPORTS.join(", ")}`;
          throw new CarillonError("invalid_argument", message, "INVALID_PUSH_TARGET");
        }
        // After a sign-out this call must not create a key, because nothing would delete it.
        if (device.ended.signal.aborted) throw closedError();
        if (target.unencrypted) return sync.set(target);
        requireWebCrypto();
        const { public_key, auth_secret } = await createKey();
        await sync.set({ ...target, public_key, auth_secret });
      }),
    deletePushTarget: () =>
      inTurn(async () => {
        // An empty target deletes the one in the cluster. If the cluster rejects that, the key stays, and
        // still decrypts the notifications.
        await sync.set({});
        await deleteKeys();
      }),
  };
}
