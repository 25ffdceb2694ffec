package dev.carillon.backend;

import io.jsonwebtoken.JwtBuilder;
import io.jsonwebtoken.Jwts;
import io.jsonwebtoken.security.SecureDigestAlgorithm;
import java.security.GeneralSecurityException;
import java.security.Key;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.interfaces.ECPrivateKey;
import java.security.interfaces.RSAPrivateKey;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.Date;
import java.util.List;
import java.util.function.UnaryOperator;
import java.util.regex.Pattern;
import javax.crypto.spec.SecretKeySpec;

/** Mints the tokens with which the apps of your users connect. A signer is immutable. */
public final class TokenSigner {
  private static final Duration LIFETIME = Duration.ofHours(1);
  private static final int SECRET_BYTES_MIN = 32;
  private static final int RSA_BITS_MIN = 2048;
  private static final int P256_BITS = 256;
  private static final Pattern PEM = Pattern.compile("-----BEGIN PRIVATE KEY-----([^-]+)-----END");

  /** Sets the key, and the claims that all tokens share. */
  private final UnaryOperator<JwtBuilder> setup;

  private TokenSigner(UnaryOperator<JwtBuilder> setup) {
    this.setup = setup;
  }

  /**
   * Returns a signer for an Ed25519, P-256 or RSA key in PEM (PKCS #8).
   *
   * @throws IllegalArgumentException if the key is malformed, or the signer cannot use it
   */
  public static TokenSigner fromPrivateKey(String pem) {
    PrivateKey key = parse(pem);
    if (key instanceof RSAPrivateKey rsa) {
      return of(key, Jwts.SIG.RS256, rsa.getModulus().bitLength() >= RSA_BITS_MIN);
    }
    if (key instanceof ECPrivateKey ec) {
      return of(key, Jwts.SIG.ES256, ec.getParams().getOrder().bitLength() == P256_BITS);
    }
    // `parse` returns only these three types, and Ed25519 has only one size.
    return of(key, Jwts.SIG.EdDSA, true);
  }

  /**
   * Returns a signer for a secret that the nodes have, too.
   *
   * @throws IllegalArgumentException if the secret has fewer than 32 bytes
   */
  public static TokenSigner fromSecret(byte[] secret) {
    return of(
        new SecretKeySpec(secret, "HmacSHA256"), Jwts.SIG.HS256, secret.length >= SECRET_BYTES_MIN);
  }

  /** Returns a signer that names the key's {@code kid}. Nodes with several keys require it. */
  public TokenSigner withKeyId(String keyId) {
    return new TokenSigner(token -> setup.apply(token).header().keyId(keyId).and());
  }

  /** Returns a signer for nodes with this {@code auth.issuer}. */
  public TokenSigner withIssuer(String issuer) {
    return new TokenSigner(token -> setup.apply(token).issuer(issuer));
  }

  /** Returns a signer for nodes with this {@code auth.audience}. */
  public TokenSigner withAudience(String audience) {
    return new TokenSigner(token -> setup.apply(token).audience().add(audience).and());
  }

  /** Returns a token of a user for an hour and for all devices. */
  public String mint(String userId) {
    return mint(userId, LIFETIME, null);
  }

  /**
   * Returns a token of a user.
   *
   * @param deviceId the only device whose streams the token opens, or null for all
   * @throws IllegalArgumentException if the id is invalid, or the lifetime is less than a second
   */
  public String mint(String userId, Duration lifetime, String deviceId) {
    if (lifetime.toSeconds() <= 0) {
      throw new IllegalArgumentException(
          "the token's lifetime is " + lifetime + "; it must be at least a second");
    }
    Instant now = Instant.now();
    return setup
        .apply(Jwts.builder())
        .subject(Ids.checkUserId(userId))
        .issuedAt(Date.from(now))
        .expiration(Date.from(now.plus(lifetime)))
        // The library leaves out a claim that is null.
        .claim("device_id", deviceId)
        .compact();
  }

  private static <K extends Key> TokenSigner of(
      K key, SecureDigestAlgorithm<K, ?> algorithm, boolean accepted) {
    if (!accepted) {
      throw unsupportedKey();
    }
    return new TokenSigner(token -> token.signWith(key, algorithm));
  }

  private static PrivateKey parse(String pem) {
    var block = PEM.matcher(pem);
    if (!block.find()) {
      throw new IllegalArgumentException(
          "the private key is not PKCS #8 in PEM; convert it with `openssl pkey`");
    }
    var encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(block.group(1)));
    var failure = unsupportedKey();
    // The PEM header does not name the type of the key, so each factory gets a try.
    for (String type : List.of("Ed25519", "EC", "RSA")) {
      try {
        return KeyFactory.getInstance(type).generatePrivate(encoded);
      } catch (GeneralSecurityException otherType) {
        failure.addSuppressed(otherType);
      }
    }
    throw failure;
  }

  private static IllegalArgumentException unsupportedKey() {
    return new IllegalArgumentException(
        "the signer cannot use this key; "
            + "use Ed25519, P-256, RSA of at least 2048 bits, or a secret of at least 32 bytes");
  }
}
