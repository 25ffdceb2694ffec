package dev.carillon.backend;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.Message;
import com.google.protobuf.util.JsonFormat;
import com.standardwebhooks.Webhook;
import com.standardwebhooks.exceptions.EmptyWebhookSecretException;
import com.standardwebhooks.exceptions.WebhookVerificationException;
import dev.carillon.backend.v1.ReviewRequest;
import dev.carillon.backend.v1.WebhookBatch;
import dev.carillon.backend.v1.WebhookEvent;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;

/**
 * Verifies and parses the requests of docs/backend/webhooks.md. Their timestamp may differ from the
 * clock by 5 minutes.
 *
 * <p>A node posts two kinds of signed requests: batches of events, and reviews. In a review, the
 * backend accepts, rejects or replaces a message before the cluster stores it.
 */
public final class WebhookVerifier {
  private static final String SECRET_PREFIX = "whsec_";
  private static final int SECRET_BYTES_MIN = 16;

  private final List<Webhook> verifiers;

  /**
   * Takes the text of {@code webhooks.secret_file}; during a rotation, the old and the new one.
   *
   * @throws IllegalArgumentException if there is no secret, or one is malformed
   */
  public WebhookVerifier(String... secrets) {
    if (secrets.length == 0) {
      throw new IllegalArgumentException("there is no webhook secret; pass that of the nodes");
    }
    verifiers = Arrays.stream(secrets).map(secret -> verifier(secret.strip())).toList();
  }

  /** Returns the events of a request. Pass the body unchanged. */
  public List<WebhookEvent> events(byte[] body, Map<String, List<String>> headers)
      throws WebhookException {
    return parse(body, headers, WebhookBatch.newBuilder()).build().getEventsList();
  }

  /** Returns the texts to review; {@link Review} has the responses. Pass the body unchanged. */
  public ReviewRequest review(byte[] body, Map<String, List<String>> headers)
      throws WebhookException {
    return parse(body, headers, ReviewRequest.newBuilder()).build();
  }

  /** Any secret may verify the body. Unknown fields are ignored: a newer node may send them. */
  private <B extends Message.Builder> B parse(
      byte[] body, Map<String, List<String>> headers, B message) throws WebhookException {
    String text = new String(body, UTF_8);
    WebhookVerificationException failure = null;
    for (Webhook verifier : verifiers) {
      try {
        verifier.verify(text, headers);
        JsonFormat.parser().ignoringUnknownFields().merge(text, message);
        return message;
      } catch (WebhookVerificationException error) {
        failure = error;
      } catch (InvalidProtocolBufferException error) {
        throw new WebhookException(error);
      }
    }
    throw new WebhookException(failure);
  }

  /** Reads a secret as the nodes do: base64 after whsec_, and otherwise the bytes of the text. */
  private static Webhook verifier(String secret) {
    byte[] key =
        secret.startsWith(SECRET_PREFIX)
            ? Base64.getDecoder().decode(secret.substring(SECRET_PREFIX.length()))
            : secret.getBytes(UTF_8);
    if (key.length < SECRET_BYTES_MIN) {
      throw new IllegalArgumentException(
          "the webhook secret has fewer than 16 bytes; pass that of the nodes");
    }
    try {
      return new Webhook(key);
    } catch (EmptyWebhookSecretException error) {
      throw new IllegalArgumentException(error);
    }
  }
}
