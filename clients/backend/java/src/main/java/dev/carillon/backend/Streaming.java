package dev.carillon.backend;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.carillon.backend.v1.SendMessageRequest;
import dev.carillon.backend.v1.SendMessageResponse;
import dev.carillon.backend.v1.SendPartialMessageRequest;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CodingErrorAction;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import java.util.stream.Stream;

/**
 * Streams a message, as in docs/backend/streaming.md.
 *
 * <p>A bot uses this for text that a language model is still writing. A reader can ask the bot to
 * stop; the cluster reports that only in its response to a piece of the text.
 */
public final class Streaming {
  private static final Duration PIECE_INTERVAL = Duration.ofMillis(100);
  private static final Duration REPEAT_INTERVAL = Duration.ofSeconds(2);
  // The contract's content_bytes_max, without the tag and the length of the text.
  private static final int TEXT_BYTES_MAX = 65_532;
  // A lower bound, so that splitting always advances. If the other fields leave less for the text,
  // the node rejects the message.
  private static final int TEXT_BYTES_MIN = 1_024;
  private static final int STATUS_CHARACTERS_MAX = 64;

  /** More text, or what the sender does until the next text, such as "Searching". */
  public record Chunk(String text, String status) {
    /** Creates a chunk of text. */
    public Chunk(String text) {
      this(text, "");
    }
  }

  /** Has one response, or several if the text did not fit into one message. */
  public record Streamed(List<SendMessageResponse> sent, boolean stopped) {}

  // While the text grows, readers get pieces with the new text, which the cluster does not store.
  // A piece may be lost, so the whole text is repeated at intervals.
  private final Chat chat;
  private final SendMessageRequest request;
  private final List<SendMessageResponse> sent = new ArrayList<>();
  private String id;
  // The text that is in no message yet.
  private String text = "";
  private String status = "";
  // How much of that text the readers have, in UTF-16 code units.
  private int offset;
  private boolean changed;
  private long pieceAtNs = System.nanoTime();
  private long repeatAtNs = pieceAtNs;

  private Streaming(Chat chat, SendMessageRequest request) {
    this.chat = chat;
    this.request = request;
    id = ((SendMessageRequest) Ids.withRetryId(request)).getClientMessageId();
  }

  /**
   * Shows the text of the chunks while it grows, and then sends it. After a stop or an error of the
   * stream, it sends the text so far.
   *
   * @param request the other fields of the message. Its text is sent only if the chunks have none.
   * @param chunks another thread reads and closes them. A stop interrupts that thread.
   * @param mayStop gets a user's id, and decides whether that user's stop counts
   * @throws ExecutionException with the error of the stream
   */
  public static Streamed streamMessage(
      Chat chat, SendMessageRequest request, Stream<Chunk> chunks, Predicate<String> mayStop)
      throws ExecutionException, InterruptedException {
    var writer = new Streaming(chat, request);
    var queue = new ArrayBlockingQueue<Chunk>(1);
    var reading = new FutureTask<Void>(() -> read(chunks, queue), null);
    var reader = new Thread(reading, "carillon-streaming");
    reader.setDaemon(true);
    reader.start();

    boolean stopped = false;
    try {
      while (!stopped && !(reading.isDone() && queue.isEmpty())) {
        writer.add(queue.poll(PIECE_INTERVAL.toNanos(), TimeUnit.NANOSECONDS));
        stopped = writer.show().stream().anyMatch(mayStop);
      }
    } finally {
      reader.interrupt();
    }

    writer.send(writer.text.length());
    if (!stopped) {
      // Throws the error of the stream. After a stop, that is only the result of the interrupt.
      reading.get();
    }
    return new Streamed(List.copyOf(writer.sent), stopped);
  }

  // Uses forEachOrdered, because the iterator of a stream would collect all of a flatMap before its
  // first chunk.
  private static void read(Stream<Chunk> chunks, BlockingQueue<Chunk> queue) {
    try (chunks) {
      chunks.forEachOrdered(chunk -> {
        try {
          queue.put(chunk);
        } catch (InterruptedException stop) {
          throw new CancellationException();
        }
      });
    }
  }

  /** Adds a chunk if there is one, and sends each message that is full. */
  private void add(Chunk chunk) {
    if (chunk == null || chunk.equals(new Chunk(""))) {
      return;
    }
    text += chunk.text();
    status = start(chunk.status(), STATUS_CHARACTERS_MAX);
    changed = true;

    // A full message ends after a line in its second half, or else between two characters.
    int otherBytes = request.getContent().getSerializedSize();
    int bytesMax = Math.max(TEXT_BYTES_MAX - otherBytes, TEXT_BYTES_MIN);
    while (text.getBytes(UTF_8).length > bytesMax) {
      var fitting = CharBuffer.wrap(text);
      var encoder = UTF_8.newEncoder().onMalformedInput(CodingErrorAction.REPLACE);
      // The encoder stops before the first character that does not fit, and `fitting` has that
      // position.
      encoder.encode(fitting, ByteBuffer.allocate(bytesMax), true);
      int lineEnd = text.lastIndexOf('\n', fitting.position() - 1) + 1;
      send(lineEnd > fitting.position() / 2 ? lineEnd : fitting.position());
    }
  }

  /** Sends a piece if one is due. Returns the users who ask to stop. */
  private List<String> show() {
    long nowNs = System.nanoTime();
    boolean repeats = nowNs - repeatAtNs >= 0;
    if (nowNs - pieceAtNs < 0 || !(repeats || changed)) {
      return List.of();
    }
    if (repeats) {
      offset = 0;
      repeatAtNs = nowNs + REPEAT_INTERVAL.toNanos();
    }

    var piece = SendPartialMessageRequest.newBuilder();
    var partial = piece.setConversationId(request.getConversationId()).getPartialBuilder();
    partial.setClientMessageId(id).setMarkdown(request.getContent().getMarkdown());
    partial
        .setOffset(offset)
        .setText(start(text, text.length()).substring(offset))
        .setStatus(status);
    offset += partial.getText().length();
    changed = false;

    try {
      // A piece must not delay the text for longer than its repetition would.
      var response = chat.withTimeout(REPEAT_INTERVAL).sendPartialMessage(piece.build());
      return response.getStoppedByIdsList();
    } catch (CarillonException error) {
      if (!error.retryable()) {
        throw error;
      }
      // The next repetition repairs the gap.
      return List.of();
    } finally {
      pieceAtNs = System.nanoTime() + PIECE_INTERVAL.toNanos();
    }
  }

  /**
   * Sends the text before {@code end} as a message. A message cannot be empty, so the last resort
   * is an ellipsis.
   */
  private void send(int end) {
    var texts = Stream.of(start(text, end), request.getContent().getText());
    var message = request.toBuilder().setClientMessageId(id);
    message.getContentBuilder().setText(texts.filter(t -> !t.isEmpty()).findFirst().orElse("…"));
    sent.add(chat.sendMessage(message.build()));
    // The next id is a hash of this one. A bot that crashes and answers again with the same first
    // id thus repeats all ids, and the cluster stores no second copy.
    id = UUID.nameUUIDFromBytes(id.getBytes(UTF_8)).toString();
    text = text.substring(end);
    // Forces a repetition, which resets `offset` for the next message.
    repeatAtNs = System.nanoTime();
  }

  /** Returns the start of a text, without half of a surrogate pair at its end. */
  private static String start(String text, int lengthMax) {
    int end = Math.min(text.length(), lengthMax);
    boolean isHalf = end > 0 && Character.isHighSurrogate(text.charAt(end - 1));
    return text.substring(0, isHalf ? end - 1 : end);
  }
}
