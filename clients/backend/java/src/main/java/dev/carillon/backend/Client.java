package dev.carillon.backend;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.Metadata;
import java.time.Duration;
import java.util.List;
import java.util.Objects;

/** Calls a cluster, and retries on other nodes. Threads can share one client. */
public final class Client implements AutoCloseable {
  private static final Duration TIMEOUT = Duration.ofSeconds(10);
  static final Metadata.Key<String> AUTHORIZATION =
      Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> USER =
      Metadata.Key.of("carillon-user", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> REASON =
      Metadata.Key.of("carillon-reason", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> ACTOR =
      Metadata.Key.of("carillon-actor", Metadata.ASCII_STRING_MARSHALLER);
  // Longer texts are cut. This is more than the audit log keeps, and less than a node rejects.
  private static final int AUDIT_TEXT_BYTES_MAX = 1_024;

  private final Channels channels;
  private final String apiKey;
  private final Duration timeout;
  private final String reason;
  private final String actor;

  private Client(Builder options) {
    channels = new Channels(options.endpoints, options.ca);
    apiKey = options.apiKey;
    timeout = options.timeout;
    reason = "";
    actor = "";
  }

  private Client(Client shared, String reason, String actor) {
    channels = shared.channels;
    apiKey = shared.apiKey;
    timeout = shared.timeout;
    this.reason = percentEncode(reason);
    this.actor = percentEncode(actor);
  }

  /**
   * Starts to configure a client.
   *
   * @param endpoints the client ports of some nodes, as {@code https://HOST:PORT}. Development mode
   *     has {@code http://}.
   */
  public static Builder builder(String... endpoints) {
    return new Builder(List.of(endpoints));
  }

  /** Returns the calls that manage users. They need the scope {@code users}. */
  public Backend backend() {
    return new Backend(new Caller(channels, headers(), timeout));
  }

  /** Returns the calls for moderators. They need the scope {@code moderation}. */
  public Moderation moderation() {
    return new Moderation(new Caller(channels, headers(), timeout));
  }

  /**
   * Returns a client whose calls the audit log records with these texts.
   *
   * <p>It shares the connections of this client, so close only one of the two.
   *
   * @param reason why the calls are made; may be empty
   * @param actor the person for whom they are made; may be empty
   */
  public Client withAudit(String reason, String actor) {
    return new Client(this, reason, actor);
  }

  /**
   * Returns the calls of a user.
   *
   * @throws IllegalArgumentException if the id is invalid
   */
  public Chat asUser(String userId) {
    Metadata headers = headers();
    headers.put(USER, Ids.checkUserId(userId));
    return new Chat(new Caller(channels, headers, timeout));
  }

  /** Closes the connections. Calls that are running fail. */
  @Override
  public void close() {
    channels.close();
  }

  private Metadata headers() {
    var headers = new Metadata();
    if (apiKey != null) {
      headers.put(AUTHORIZATION, "Bearer " + apiKey);
    }
    if (!reason.isEmpty()) {
      headers.put(REASON, reason);
    }
    if (!actor.isEmpty()) {
      headers.put(ACTOR, actor);
    }
    return headers;
  }

  /** A header of gRPC must be ASCII, so the node decodes these escapes. */
  private static String percentEncode(String text) {
    byte[] bytes = text.getBytes(UTF_8);
    var encoded = new StringBuilder();
    for (int i = 0; i < Math.min(bytes.length, AUDIT_TEXT_BYTES_MAX); i++) {
      int value = Byte.toUnsignedInt(bytes[i]);
      boolean isPlain = value > ' ' && value <= '~' && value != '%';
      encoded.append(isPlain ? Character.toString(value) : "%%%02X".formatted(value));
    }
    return encoded.toString();
  }

  /** The options of a client. Its methods throw IllegalArgumentException for a malformed one. */
  public static final class Builder {
    private final List<String> endpoints;
    private String apiKey;
    private byte[] ca;
    private Duration timeout = TIMEOUT;

    private Builder(List<String> endpoints) {
      this.endpoints = endpoints;
    }

    /** Sets the API key. Development mode needs none. */
    public Builder apiKey(String apiKey) {
      // Printable ASCII without spaces. A key from a file often ends with a line break.
      if (!apiKey.strip().matches("[!-~]+")) {
        throw new IllegalArgumentException(
            "the API key is malformed; create one with `carillon api-key`");
      }
      this.apiKey = apiKey.strip();
      return this;
    }

    /** Sets the CAs to trust, in PEM. The default is the CAs that the JVM trusts. */
    public Builder ca(byte[] pem) {
      ca = pem.clone();
      return this;
    }

    /** Sets the time for a call with all its retries. The default is 10 s. */
    public Builder timeout(Duration timeout) {
      this.timeout = Objects.requireNonNull(timeout);
      return this;
    }

    /** Returns a client, which connects at its first call. */
    public Client build() {
      return new Client(this);
    }
  }
}
