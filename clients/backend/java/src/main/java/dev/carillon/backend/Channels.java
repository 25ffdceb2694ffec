package dev.carillon.backend;

import io.grpc.ManagedChannel;
import io.grpc.netty.shaded.io.grpc.netty.GrpcSslContexts;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.shaded.io.netty.handler.ssl.SslContext;
import io.grpc.netty.shaded.io.netty.handler.ssl.SslContextBuilder;
import io.grpc.netty.shaded.io.netty.handler.ssl.SslProvider;
import java.io.ByteArrayInputStream;
import java.net.URI;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;
import javax.net.ssl.SSLException;

/**
 * A channel to each node, which all calls of a client share. Calls stay with one node until it
 * fails.
 */
final class Channels {
  private static final Pattern ENDPOINT = Pattern.compile("https?://[^/@?#\\s]+:\\d+/?");

  record Node(String endpoint, ManagedChannel channel) {}

  private final List<Node> nodes;
  private final AtomicReference<Node> current;
  private final KeySource keys = new KeySource();

  Channels(List<String> endpoints, byte[] ca) {
    if (endpoints.isEmpty() || !endpoints.stream().allMatch(ENDPOINT.asMatchPredicate())) {
      throw new IllegalArgumentException(
          "the endpoints " + endpoints + " are invalid; list https://HOST:PORT");
    }
    SslContext tls = tls(ca);
    nodes = endpoints.stream().map(endpoint -> open(endpoint, tls)).toList();
    current = new AtomicReference<>(nodes.get(0));
  }

  /**
   * Returns the source of idempotency keys. It is here so that all calls share the cluster's time.
   */
  KeySource keys() {
    return keys;
  }

  Node current() {
    return current.get();
  }

  /** Changes to the next node, unless another call has done so. */
  void leave(Node failed) {
    Node next = nodes.get((nodes.indexOf(failed) + 1) % nodes.size());
    if (current.compareAndSet(failed, next)) {
      // By default gRPC waits up to two minutes before it connects to a restarted node.
      next.channel().resetConnectBackoff();
    }
  }

  void close() {
    nodes.forEach(node -> node.channel().shutdownNow());
  }

  private static Node open(String endpoint, SslContext tls) {
    URI uri = URI.create(endpoint);
    var builder = NettyChannelBuilder.forTarget("dns:///" + uri.getAuthority());
    builder = uri.getScheme().equals("https") ? builder.sslContext(tls) : builder.usePlaintext();
    return new Node(endpoint, builder.build());
  }

  private static SslContext tls(byte[] ca) {
    // Netty's default provider rejects the certificates of a CA with an Ed25519 key.
    var builder = GrpcSslContexts.configure(SslContextBuilder.forClient(), SslProvider.JDK);
    if (ca != null) {
      builder.trustManager(new ByteArrayInputStream(ca));
    }
    try {
      return builder.build();
    } catch (SSLException error) {
      throw new IllegalArgumentException("cannot set up TLS with these CAs", error);
    }
  }
}
