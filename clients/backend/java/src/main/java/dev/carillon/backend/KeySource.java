package dev.carillon.backend;

import dev.carillon.backend.v1.GetServerInfoResponse;
import io.grpc.Metadata;
import java.util.UUID;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Makes idempotency keys with the cluster's time: see docs/sdks/protocol/idempotency.md. */
final class KeySource {
  static final Metadata.Key<String> HEADER =
      Metadata.Key.of("idempotency-key", Metadata.ASCII_STRING_MARSHALLER);
  // Reads, sends and read marks need no key, because a repetition changes nothing.
  private static final Pattern TAKES_NO_KEY =
      Pattern.compile(
          "/((Check|Explain|Get|Inspect|List|Search|Sync)\\w*|MarkRead|Send(Partial)?Message)$");
  // How long a client uses an answer of GetServerInfo.
  private static final long SERVER_INFO_KEPT_MS = 60_000;

  private record Answer(GetServerInfoResponse info, long atMs) {}

  private volatile Answer last;

  /** Adds a key to the headers, unless they have one, or the call or the cluster takes none. */
  void addKey(String path, Metadata headers, Supplier<GetServerInfoResponse> ask) {
    if (headers.containsKey(HEADER) || TAKES_NO_KEY.matcher(path).find()) {
      return;
    }
    Answer answer = last;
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
