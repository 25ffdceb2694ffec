package dev.carillon.backend;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.Message;
import com.google.rpc.ErrorInfo;
import com.google.rpc.RetryInfo;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** A call failed. After retries, this is the error of the last attempt. */
public final class CarillonException extends RuntimeException {
  private static final long serialVersionUID = 1;
  private static final Metadata.Key<String> REQUEST_ID =
      Metadata.Key.of("x-request-id", Metadata.ASCII_STRING_MARSHALLER);

  private final Status.Code code;
  private final ErrorInfo info;
  private final boolean retryable;
  private final Duration retryDelay;
  private final String requestId;

  private CarillonException(
      String message, StatusRuntimeException cause, ErrorInfo info, List<Any> details) {
    super(message, cause);
    this.code = cause.getStatus().getCode();
    this.info = info;
    this.retryDelay =
        find(details, RetryInfo.class)
            .map(RetryInfo::getRetryDelay)
            .map(delay -> Duration.ofSeconds(delay.getSeconds(), delay.getNanos()))
            .orElse(null);

    // Each error of a node has details, and a temporary one has a RetryInfo among them. An error
    // without details comes from the connection, so another attempt may succeed.
    this.retryable = details.isEmpty() || retryDelay != null;
    Optional<Metadata> trailers = Optional.ofNullable(cause.getTrailers());
    this.requestId = trailers.map(all -> all.get(REQUEST_ID)).orElse("");
  }

  static CarillonException of(StatusRuntimeException cause, String path, String endpoint) {
    Status status = cause.getStatus();
    List<Any> details =
        StatusProto.fromStatusAndTrailers(status, cause.getTrailers()).getDetailsList();
    ErrorInfo info = find(details, ErrorInfo.class).orElse(ErrorInfo.getDefaultInstance());
    String reason = info.getReason().isEmpty() ? status.getCode().name() : info.getReason();
    String message = "/%s at %s: %s: %s".formatted(path, endpoint, reason, status.getDescription());
    // For a failed connection, gRPC's own text is only "io exception".
    message += status.getCause() == null ? "" : ": " + status.getCause().getMessage();
    return new CarillonException(message, cause, info, details);
  }

  /** A malformed detail counts as absent, so that it cannot hide the call's own error. */
  private static <T extends Message> Optional<T> find(List<Any> details, Class<T> type) {
    try {
      for (Any detail : details) {
        if (detail.is(type)) {
          return Optional.of(detail.unpack(type));
        }
      }
      return Optional.empty();
    } catch (InvalidProtocolBufferException malformed) {
      return Optional.empty();
    }
  }

  /** Returns the code of gRPC. */
  public Status.Code code() {
    return code;
  }

  /** Returns a stable name such as CONVERSATION_NOT_FOUND. It is empty if no node answered. */
  public String reason() {
    return info.getReason();
  }

  /** Returns the values that belong to the reason, such as {@code limit} and {@code max}. */
  public Map<String, String> metadata() {
    return info.getMetadataMap();
  }

  /** Returns whether the same request can succeed later. It may also have succeeded already. */
  public boolean retryable() {
    return retryable;
  }

  /** Returns the time to wait before a retry, if the node named one. */
  public Optional<Duration> retryDelay() {
    return Optional.ofNullable(retryDelay);
  }

  /** Returns the id of the call in the node's log. It is empty if no node answered. */
  public String requestId() {
    return requestId;
  }
}
