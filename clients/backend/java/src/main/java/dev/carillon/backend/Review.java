package dev.carillon.backend;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.util.JsonFormat;
import dev.carillon.backend.v1.Content;
import dev.carillon.backend.v1.ReviewResponse;

/**
 * The response bodies of a review. In a review, a node posts a message to the application backend
 * before the cluster stores it. An empty response accepts the message.
 */
public final class Review {
  private Review() {}

  /** Accepts the message. */
  public static byte[] acceptMessage() {
    return encode(ReviewResponse.newBuilder());
  }

  /**
   * Rejects the message. The sender gets the reason.
   *
   * @throws IllegalArgumentException if the reason is empty
   */
  public static byte[] rejectMessage(String reason) {
    if (reason.isEmpty()) {
      throw new IllegalArgumentException(
          "the reason is empty, which would accept the message; name a reason");
    }
    return encode(ReviewResponse.newBuilder().setRejectionReason(reason));
  }

  /** Accepts the message with this content instead. */
  public static byte[] replaceContent(Content content) {
    return encode(ReviewResponse.newBuilder().setContent(content));
  }

  private static byte[] encode(ReviewResponse.Builder response) {
    try {
      return JsonFormat.printer().print(response).getBytes(UTF_8);
    } catch (InvalidProtocolBufferException error) {
      throw new IllegalArgumentException("the content has no form in JSON", error);
    }
  }
}
