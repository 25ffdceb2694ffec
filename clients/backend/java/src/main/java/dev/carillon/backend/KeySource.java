package dev.carillon.backend;

import dev.carillon.backend.v1.GetServerInfoResponse;
import io.grpc.Metadata;
import java.util.UUID;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/**
 * Makes idempotency keys: see docs/sdks/protocol/idempotency.md.
 *
 * <p>All attempts of a change carry the same idempotency key, so the cluster applies the change
 * once. A key begins with a time, and the cluster rejects it if that is more than 10 minutes from
 * its own. The local clock may be wrong, so the time comes from GetServerInfo.
 */
final class KeySource {
  static final Metadata.Key<String> HEADER =
      Metadata.Key.of("idempotency-key", Metadata.ASCII_STRING_MARSHALLER);
  // Reads change nothing, a message has its own id, and a read position only grows. So these calls
  // need no key.
  private static final Pattern TAKES_NO_KEY =
      Pattern.compile(
          "/((Check|Explain|Get|Inspect|List|Search|Sync)\\w*|MarkRead|Send(Partial)?Message)$");
  // How long a client uses an answer of GetServerInfo.
  private static final long SERVER_INFO_KEPT_MS = 60_000;

  private record Answer(GetServerInfoResponse info, long atMs) {}

  // Several threads may ask at once. Each answer is valid, so they need no lock.
  private volatile Answer last;

  /** Adds a key to the headers, unless they have one, or the call or the cluster takes none. */
  void addKey(String path, Metadata headers, Supplier<GetServerInfoResponse> ask) {
    if (headers.containsKey(HEADER) || TAKES_NO_KEY.matcher(path).find()) {
      return;
    }
    Answer answer = last;
    // The wall clock also runs while the machine sleeps. If it jumps back, the client asks again.
    if (answer == null
        || Math.abs(System.currentTimeMillis() - answer.atMs()) >= SERVER_INFO_KEPT_MS) {
      answer = new Answer(ask.get(), System.currentTimeMillis());
      last = answer;
    }
    if (answer.info().getFeaturesList().contains("idempotency_keys")) {
      long timeMs = answer.info().getServerTimeMs() + System.currentTimeMillis() - answer.atMs();
      headers.put(HEADER, timeMs + "-" + UUID.randomUUID());
    }
  }
}
