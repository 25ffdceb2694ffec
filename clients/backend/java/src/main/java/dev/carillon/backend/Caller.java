package dev.carillon.backend;

import com.google.protobuf.Message;
import dev.carillon.backend.v1.GetServerInfoRequest;
import dev.carillon.backend.v1.GetServerInfoResponse;
import io.grpc.CallOptions;
import io.grpc.ClientInterceptors;
import io.grpc.Context;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/**
 * Makes the calls of the generated services, and retries them on the nodes in turn.
 *
 * <p>An attempt is repeated if the connection has failed, or if the node's error names a delay. The
 * wait is that delay, or else an exponential backoff with jitter. If the wait would pass the
 * deadline, the call fails at once with the real error. All attempts have the same id and
 * idempotency key, so a change takes effect once.
 */
record Caller(Channels channels, Metadata headers, Duration timeout) {
  private static final String SERVER_INFO_PATH = "carillon.v1.Chat/GetServerInfo";
  private static final int ATTEMPTS_MAX = 20;
  private static final long BACKOFF_FIRST_NS = TimeUnit.MILLISECONDS.toNanos(100);
  private static final long BACKOFF_MAX_NS = TimeUnit.SECONDS.toNanos(5);

  Caller withTimeout(Duration timeout) {
    return new Caller(channels, headers, timeout);
  }

  <R extends Message> R call(String path, Message original, R responseType) {
    Message request = Ids.withRetryId(original);
    // A copy, because all calls share `headers`, and the key belongs to this call.
    var keyed = new Metadata();
    keyed.merge(headers);

    long deadlineNs = System.nanoTime() + timeout.toNanos();
    for (int failures = 0; ; failures++) {
      Channels.Node node = channels.current();
      // A node that never answers must leave time for another node.
      long attemptNs = Math.min(timeout.toNanos() / 2, deadlineNs - System.nanoTime());
      var options = CallOptions.DEFAULT.withDeadlineAfter(attemptNs, TimeUnit.NANOSECONDS);
      try {
        // A new key may need the cluster's time from a node, which can fail like any attempt. Later
        // attempts keep the key.
        channels.keys().addKey(path, keyed, () -> serverInfo(node, options));
        return attempt(node, options, keyed, path, request, responseType);
      } catch (StatusRuntimeException cause) {
        var error = CarillonException.of(cause, path, node.endpoint());
        if (!error.retryable() || isCancelled(node)) {
          throw error;
        }

        channels.leave(node);
        long waitNs = error.retryDelay().map(Duration::toNanos).orElse(backoffNs(failures));
        if (failures + 1 == ATTEMPTS_MAX || waitNs >= deadlineNs - System.nanoTime()) {
          throw error;
        }
        sleep(waitNs, path, node);
      }
    }
  }

  /** Sends only the API key. Otherwise the audit log would record it as a call of the user. */
  private GetServerInfoResponse serverInfo(Channels.Node node, CallOptions options) {
    var credential = new Metadata();
    credential.merge(headers, Set.of(Client.AUTHORIZATION));
    var request = GetServerInfoRequest.getDefaultInstance();
    var responseType = GetServerInfoResponse.getDefaultInstance();
    return attempt(node, options, credential, SERVER_INFO_PATH, request, responseType);
  }

  private static <R extends Message> R attempt(
      Channels.Node node,
      CallOptions options,
      Metadata headers,
      String path,
      Message request,
      R responseType) {
    var method =
        MethodDescriptor.newBuilder(
                ProtoUtils.marshaller(request), ProtoUtils.marshaller(responseType))
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName(path)
            .build();
    var channel =
        ClientInterceptors.intercept(
            node.channel(), MetadataUtils.newAttachHeadersInterceptor(headers));
    return ClientCalls.blockingUnaryCall(channel, method, options, request);
  }

  /** A cancellation looks like a failed connection, but must not be retried. */
  private static boolean isCancelled(Channels.Node node) {
    return Thread.currentThread().isInterrupted()
        || Context.current().isCancelled()
        || node.channel().isShutdown();
  }

  private static long backoffNs(int failures) {
    // ATTEMPTS_MAX keeps the shift from overflowing.
    long wholeNs = Math.min(BACKOFF_FIRST_NS << failures, BACKOFF_MAX_NS);
    return ThreadLocalRandom.current().nextLong(wholeNs / 2, wholeNs);
  }

  private static void sleep(long waitNs, String path, Channels.Node node) {
    try {
      TimeUnit.NANOSECONDS.sleep(waitNs);
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      var status =
          Status.CANCELLED.withDescription("the thread was interrupted").withCause(interrupt);
      throw CarillonException.of(status.asRuntimeException(), path, node.endpoint());
    }
  }
}
