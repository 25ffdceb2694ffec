package dev.carillon.backend;

/** A request is forged, stale or malformed. Respond with 401, so that a node retries it. */
public final class WebhookException extends Exception {
  private static final long serialVersionUID = 1;

  WebhookException(Exception cause) {
    super("the webhook request is invalid: " + cause.getMessage(), cause);
  }
}
