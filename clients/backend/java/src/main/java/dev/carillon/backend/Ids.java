package dev.carillon.backend;

import com.google.protobuf.Message;
import dev.carillon.backend.v1.CreateConversationRequest;
import dev.carillon.backend.v1.CreateReportRequest;
import dev.carillon.backend.v1.ScheduleMessageRequest;
import dev.carillon.backend.v1.SendMessageRequest;
import java.util.UUID;
import java.util.regex.Pattern;

/** The ids that this package checks or generates. */
final class Ids {
  // The cluster's rule. ',' and '/' are separators, for example in the conversation id
  // direct:alice,bob.
  private static final Pattern USER_ID = Pattern.compile("[!-~&&[^,/]]{1,128}");

  private Ids() {}

  static String checkUserId(String userId) {
    if (!USER_ID.matcher(userId).matches()) {
      throw new IllegalArgumentException(
          "the user id '%s' is invalid; ".formatted(userId)
              + "use 1 to 128 printable ASCII characters without spaces, ',' and '/'");
    }
    return userId;
  }

  /**
   * Returns the request with the id by which the cluster recognises a retry.
   *
   * <p>An attempt may succeed although its response is lost. The cluster stores one message,
   * conversation or report for each id, so a call sets the id once, before its first attempt.
   */
  static Message withRetryId(Message request) {
    if (request instanceof SendMessageRequest send && send.getClientMessageId().isEmpty()) {
      return send.toBuilder().setClientMessageId(newId()).build();
    }
    if (request instanceof ScheduleMessageRequest later && later.getClientMessageId().isEmpty()) {
      return later.toBuilder().setClientMessageId(newId()).build();
    }
    if (request instanceof CreateConversationRequest create && create.getRequestId().isEmpty()) {
      return create.toBuilder().setRequestId(newId()).build();
    }
    if (request instanceof CreateReportRequest report && report.getRequestId().isEmpty()) {
      return report.toBuilder().setRequestId(newId()).build();
    }
    return request;
  }

  private static String newId() {
    return UUID.randomUUID().toString();
  }
}
