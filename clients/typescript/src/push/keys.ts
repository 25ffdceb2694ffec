// The device's key, and the decryption of RFC 8291. Browsers do both themselves.
//
// Native apps, such as those with React Native, use this file. The cluster encrypts each notification for the
// device's public key, so Apple and Google cannot read it. Deleting the key makes all later ones unreadable,
// also without a network. The storage also has the times of the last notifications, which reveal outdated
// ones.
import type { Notification } from "../contract.ts";
import { CarillonError } from "../errors.ts";
import { serial } from "../tasks.ts";
import { fromBase64, toBase64, type Bytes } from "./base64.ts";
import { unlessOutdated } from "./times.ts";

const CURVE = { name: "ECDH", namedCurve: "P-256" };
const AUTH_SECRET_BYTES = 16;
/** The header of RFC 8188: a salt, the size of a record, the length of the sender's key, and that key. */
const SALT_BYTES = 16;
/** After the salt, 4 bytes for the size and 1 for the length. The key is a P-256 point of 65 bytes. */
const SENDER_KEY_START = 21;
const HEADER_BYTES = 86;
/** Ends the text of the last record. Only zeros follow it. */
const DELIMITER = 2;
/** The names in the storage. They are apart, so that storing a time cannot bring back a deleted key. */
const KEY = "carillon-key";
const TIMES = "carillon-times";

/** Keeps texts of at most 2 kB outside of the store, where the code that gets a notification can read them. */
export interface KeyStorage {
  get(name: string): Promise<string | null | undefined>;
  set(name: string, text: string): Promise<unknown>;
  delete(name: string): Promise<unknown>;
}

/** Payloads arrive in bursts, and each one changes the times. */
const inTurn = /* @__PURE__ */ serial();

interface Key {
  public_key: string;
  auth_secret: string;
  /** PKCS #8. All three are in Base64. */
  private_key: string;
  /** The user who has created it. */
  user: string;
}

async function readKey(storage: KeyStorage): Promise<Key | undefined> {
  const text = await storage.get(KEY);
  return text ? JSON.parse(text) : undefined;
}

/** Returns the user's key. It replaces that of another user, whose notifications then become unreadable. */
export async function keyOf(storage: KeyStorage, user: string): Promise<Key> {
  const stored = await readKey(storage);
  if (stored?.user === user) return stored;
  const { publicKey, privateKey } = await crypto.subtle.generateKey(CURVE, true, ["deriveBits"]);
  const key = {
    public_key: toBase64(await crypto.subtle.exportKey("raw", publicKey)),
    auth_secret: toBase64(crypto.getRandomValues(new Uint8Array(AUTH_SECRET_BYTES))),
    private_key: toBase64(await crypto.subtle.exportKey("pkcs8", privateKey)),
    user,
  };
  await storage.set(KEY, JSON.stringify(key));
  return key;
}

export const deleteKey = (storage: KeyStorage) =>
  inTurn(() => Promise.all([storage.delete(KEY), storage.delete(TIMES)]));

const utf8 = (text: string) => new TextEncoder().encode(text);

/** Returns the file `push-key` of the native SDKs: the private number, the secret, and the user's id. */
export async function keyFileOf(key: Key): Promise<Bytes> {
  const { subtle } = crypto;
  const imported = await subtle.importKey("pkcs8", fromBase64(key.private_key), CURVE, true, ["deriveBits"]);
  // 32 bytes in Base64 for URLs, without the padding.
  const { d } = await subtle.exportKey("jwk", imported);
  const number = fromBase64(`${d!.replaceAll("-", "+").replaceAll("_", "/")}=`);
  return Uint8Array.of(...number, ...fromBase64(key.auth_secret), ...utf8(key.user));
}

async function hkdf(secret: BufferSource, salt: Bytes, info: Bytes, bytes: number) {
  const key = await crypto.subtle.importKey("raw", secret, "HKDF", false, ["deriveBits"]);
  return crypto.subtle.deriveBits({ name: "HKDF", hash: "SHA-256", salt, info }, key, 8 * bytes);
}

/** Returns the plain text of a payload, or throws. */
export async function decrypt(payload: Bytes, key: Omit<Key, "user">) {
  const { subtle } = crypto;
  const salt = payload.slice(0, SALT_BYTES);
  const senderKey = payload.slice(SENDER_KEY_START, HEADER_BYTES);
  const shared = await subtle.deriveBits(
    { name: "ECDH", public: await subtle.importKey("raw", senderKey, CURVE, false, []) },
    await subtle.importKey("pkcs8", fromBase64(key.private_key), CURVE, false, ["deriveBits"]),
    256,
  );
  // The labels and the lengths are those of RFC 8291, section 3.4.
  const info = Uint8Array.of(...utf8("WebPush: info\0"), ...fromBase64(key.public_key), ...senderKey);
  const secret = await hkdf(shared, fromBase64(key.auth_secret), info, 32);
  const contentKey = await hkdf(secret, salt, utf8("Content-Encoding: aes128gcm\0"), 16);
  const iv = await hkdf(secret, salt, utf8("Content-Encoding: nonce\0"), 12);
  // RFC 8291 allows only one record, so all bytes after the header are decrypted at once.
  const aes = await subtle.importKey("raw", contentKey, "AES-GCM", false, ["decrypt"]);
  const padded = new Uint8Array(
    await subtle.decrypt({ name: "AES-GCM", iv }, aes, payload.slice(HEADER_BYTES)),
  );
  return new TextDecoder().decode(padded.subarray(0, padded.lastIndexOf(DELIMITER)));
}

/**
 * Decrypts a payload, as bytes or as the Base64 in the field `carillon` of APNs and FCM. It needs no chat and
 * no store. Resolves with `undefined` if the payload is older than the last one of its conversation, or is
 * not for this key, for example after `signOut`. A repeated notification is `quiet`, and an outdated `badge`
 * is left out. Fails with `NOT_SUPPORTED` on a platform without WebCrypto.
 */
export async function decryptNotification(
  payload: string | Uint8Array,
  storage: KeyStorage,
): Promise<Notification | undefined> {
  requireWebCrypto();
  const save = (text: string) => storage.set(TIMES, text);
  return inTurn(async () => {
    const key = await readKey(storage);
    try {
      const bytes = typeof payload === "string" ? fromBase64(payload) : new Uint8Array(payload);
      const received = key && JSON.parse(await decrypt(bytes, key));
      return received && (await unlessOutdated(received, () => storage.get(TIMES), save));
    } catch {
      // The payload is damaged, or for an earlier key. That is expected, and there is nothing to show.
      return undefined;
    }
  });
}

export function requireWebCrypto() {
  if (globalThis.crypto?.subtle) return;
  const message =
    "cannot use push keys: this platform has no `crypto.subtle`; install a polyfill of WebCrypto";
  throw new CarillonError("unimplemented", message, "NOT_SUPPORTED");
}
