/**
 * User tokens, as in docs/backend/tokens.md.
 *
 * The application backend signs a JWT for a user, and the nodes verify it with the public key or
 * the shared secret.
 */

import { createPrivateKey, createSecretKey, type KeyObject } from "node:crypto";
import { SignJWT } from "jose";
import { checkUserId } from "./ids.js";

const LIFETIME_S = 3_600;
// RFC 7518 sets these minimums for HS256 and RS256.
const SECRET_BYTES_MIN = 32;
const RSA_BITS_MIN = 2_048;

/** The type of the key decides the algorithm. */
export interface SignerOptions {
  /** An Ed25519, P-256 or RSA key in PEM. */
  privateKey?: string | Buffer | undefined;
  /** Instead of `privateKey`, at least 32 bytes that the nodes have, too. */
  secret?: Uint8Array | undefined;
  /** The key's `kid`. Required if `auth.jwks` has several keys. */
  keyId?: string | undefined;
  /** The value of `auth.issuer`, if the nodes set it. */
  issuer?: string | undefined;
  /** The value of `auth.audience`, if the nodes set it. */
  audience?: string | undefined;
}

export interface TokenOptions {
  /** Default: 3,600. */
  lifetimeS?: number | undefined;
  /** Lets the token open streams of this device only. */
  deviceId?: string | undefined;
}

function parseKey({ privateKey, secret }: SignerOptions): KeyObject {
  if (privateKey !== undefined && secret === undefined) return createPrivateKey(privateKey);
  if (secret !== undefined && privateKey === undefined) return createSecretKey(secret);
  throw new TypeError("cannot sign tokens; set either `privateKey` or `secret`");
}

function chooseAlgorithm(key: KeyObject): string {
  const { modulusLength = 0, namedCurve } = key.asymmetricKeyDetails ?? {};
  if ((key.symmetricKeySize ?? 0) >= SECRET_BYTES_MIN) return "HS256";
  if (key.asymmetricKeyType === "rsa" && modulusLength >= RSA_BITS_MIN) return "RS256";
  // OpenSSL's name of P-256.
  if (namedCurve === "prime256v1") return "ES256";
  if (key.asymmetricKeyType === "ed25519") return "EdDSA";
  throw new TypeError(
    "the signer cannot use this key; " +
      "use Ed25519, P-256, RSA of at least 2048 bits, or a secret of at least 32 bytes",
  );
}

/** Mints the tokens with which the apps of your users connect. */
export class TokenSigner {
  readonly #key: KeyObject;
  readonly #header: { alg: string; kid?: string };
  readonly #claims: { iss?: string; aud?: string };

  /** Throws if the key is malformed, or if its type or size is not supported. */
  constructor(options: SignerOptions) {
    this.#key = parseKey(options);
    this.#header = { alg: chooseAlgorithm(this.#key), kid: options.keyId };
    this.#claims = { iss: options.issuer, aud: options.audience };
  }

  /** Returns a token of a user. Rejects with a `TypeError` if the id or the lifetime is invalid. */
  async mint(
    userId: string,
    { lifetimeS = LIFETIME_S, deviceId }: TokenOptions = {},
  ): Promise<string> {
    if (!Number.isInteger(lifetimeS) || lifetimeS <= 0) {
      throw new TypeError(`the token's lifetime is ${lifetimeS} s; it must be a positive integer`);
    }
    // Nodes revoke tokens by `iat`. After a revocation they reject each token without it.
    const iat = Math.floor(Date.now() / 1_000);
    const claims = { sub: checkUserId(userId), iat, exp: iat + lifetimeS, device_id: deviceId };
    return new SignJWT({ ...this.#claims, ...claims })
      .setProtectedHeader(this.#header)
      .sign(this.#key);
  }
}
