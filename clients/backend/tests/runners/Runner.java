import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonParser;
import com.google.protobuf.Message;
import com.google.protobuf.util.JsonFormat;
import dev.carillon.backend.*;
import dev.carillon.backend.v1.*;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Consumer;

/** Runs the commands of the tests with the Java package. ../runner.py describes them. */
public class Runner {
  static class Command {
    String op, api_key, ca, user, method, body, reason, actor, stopper;
    String private_key, secret, key_id, issuer, audience, device_id;
    String[] endpoints, secrets, steps;
    JsonElement request;
    int times, timeout_ms, lifetime_s;
    Map<String, String> headers;

    <B extends Message.Builder> B request(B builder) throws IOException {
      JsonFormat.parser().merge(request.toString(), builder);
      return builder;
    }
  }

  static JsonElement toJson(Message message) throws IOException {
    return JsonParser.parseString(JsonFormat.printer().print(message));
  }

  static Message callOnce(Client client, Command c) throws IOException {
    return switch (c.method) {
      case "SendMessage" ->
          client.asUser(c.user).sendMessage(c.request(SendMessageRequest.newBuilder()).build());
      case "ScheduleMessage" ->
          client
              .asUser(c.user)
              .scheduleMessage(c.request(ScheduleMessageRequest.newBuilder()).build());
      case "CreateConversation" ->
          client
              .asUser(c.user)
              .createConversation(c.request(CreateConversationRequest.newBuilder()).build());
      case "GetUsers" -> client.backend().getUsers(c.request(GetUsersRequest.newBuilder()).build());
      case "UpdateUsers" ->
          client.backend().updateUsers(c.request(UpdateUsersRequest.newBuilder()).build());
      case "RevokeTokens" ->
          client.backend().revokeTokens(c.request(RevokeTokensRequest.newBuilder()).build());
      case "CreateReport" ->
          client.asUser(c.user).createReport(c.request(CreateReportRequest.newBuilder()).build());
      case "ListReports" ->
          client.moderation().listReports(c.request(ListReportsRequest.newBuilder()).build());
      case "ResolveReport" ->
          client.moderation().resolveReport(c.request(ResolveReportRequest.newBuilder()).build());
      default -> throw new AssertionError(c.method);
    };
  }

  static Object call(Command c) throws IOException {
    var options = Client.builder(c.endpoints).apiKey(c.api_key).ca(c.ca.getBytes(UTF_8));
    try (var client = options.timeout(Duration.ofMillis(c.timeout_ms)).build()) {
      if (c.op.equals("stream")) {
        return stream(client.asUser(c.user), c);
      }
      var responses = new ArrayList<JsonElement>();
      for (int i = 0; i < c.times; i++) {
        responses.add(toJson(callOnce(client.withAudit(c.reason, c.actor), c)));
      }
      return responses;
    }
  }

  static void play(String step, Consumer<Streaming.Chunk> out) {
    try {
      while (step.equals("endless")) {
        out.accept(new Streaming.Chunk("."));
        Thread.sleep(10);
      }
      while (step.startsWith("wait:") && !new File(step.substring(5)).exists()) {
        Thread.sleep(10);
      }
    } catch (InterruptedException stop) {
      throw new CancellationException();
    }
    if (step.equals("fail")) {
      throw new IllegalStateException("the model failed");
    } else if (step.startsWith("status:")) {
      out.accept(new Streaming.Chunk("", step.substring(7)));
    } else if (!step.startsWith("wait:")) {
      // The last code unit comes alone, also if it is half of a character.
      out.accept(new Streaming.Chunk(step.substring(0, step.length() - 1)));
      out.accept(new Streaming.Chunk(step.substring(step.length() - 1)));
    }
  }

  static Object stream(Chat chat, Command c) throws IOException {
    var ended = new Semaphore(0);
    var chunks = Arrays.stream(c.steps).mapMulti(Runner::play).onClose(ended::release);
    var request = c.request(SendMessageRequest.newBuilder()).build();
    try {
      var result = Streaming.streamMessage(chat, request, chunks, c.stopper::equals);
      var seqs = result.sent().stream().map(SendMessageResponse::getSeq).toList();
      return Map.of("seqs", seqs, "stopped", result.stopped());
    } catch (ExecutionException | InterruptedException error) {
      throw new IllegalArgumentException(error);
    } finally {
      ended.acquireUninterruptibly();
    }
  }

  static Object mint(Command c) {
    var signer =
        c.secret == null
            ? TokenSigner.fromPrivateKey(c.private_key)
            : TokenSigner.fromSecret(c.secret.getBytes(UTF_8));
    signer = signer.withKeyId(c.key_id).withIssuer(c.issuer).withAudience(c.audience);
    return signer.mint(c.user, Duration.ofSeconds(c.lifetime_s), c.device_id);
  }

  static Object webhook(Command c) throws IOException, WebhookException {
    var verifier = new WebhookVerifier(c.secrets);
    byte[] body = Base64.getDecoder().decode(c.body);
    var headers = new HashMap<String, List<String>>();
    c.headers.forEach((name, value) -> headers.put(name, List.of(value)));
    if (c.op.equals("review")) {
      return new String(decide(verifier.review(body, headers).getContent().getText()), UTF_8);
    }
    var found = new ArrayList<JsonElement>();
    for (var event : verifier.events(body, headers)) {
      found.add(toJson(event));
    }
    return found;
  }

  static byte[] decide(String text) {
    if (text.startsWith("reject:")) {
      return Review.rejectMessage(text.replace("reject:", ""));
    }
    if (text.startsWith("replace:")) {
      return Review.replaceContent(
          Content.newBuilder().setText(text.replace("replace:", "")).build());
    }
    return Review.acceptMessage();
  }

  static Map<String, Object> run(Command c) throws IOException {
    try {
      return Map.of(
          "ok", c.endpoints != null ? call(c) : c.op.equals("mint") ? mint(c) : webhook(c));
    } catch (CarillonException error) {
      var answer =
          new HashMap<String, Object>(Map.of("error", "call", "message", error.getMessage()));
      answer.put("code", error.code().value());
      answer.put("reason", error.reason());
      answer.put("request_id", error.requestId());
      answer.put("metadata", error.metadata());
      answer.put("retryable", error.retryable());
      answer.put("retry_delay_ms", error.retryDelay().orElse(Duration.ZERO).toMillis());
      return answer;
    } catch (WebhookException error) {
      return Map.of("error", "webhook", "message", error.getMessage());
    } catch (IllegalArgumentException error) {
      return Map.of("error", "argument", "message", error.getMessage());
    }
  }

  public static void main(String[] arguments) throws IOException {
    var gson = new Gson();
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    var output = new PrintStream(System.out, true, UTF_8);
    for (String line; (line = input.readLine()) != null; ) {
      output.println(gson.toJson(run(gson.fromJson(line, Command.class))));
    }
  }
}
