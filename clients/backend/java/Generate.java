import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.regex.Pattern;

/**
 * Generates the classes of the services, and copies the contract with Java's options for protoc.
 * The stubs of gRPC's own generator can throw only gRPC's exception, which has no reason.
 *
 * <p>Usage: java Generate.java CONTRACT_DIRECTORY OUTPUT_DIRECTORY
 */
class Generate {
  static final String PACKAGE = "package carillon.v1;";
  static final String OPTIONS =
      "option java_multiple_files = true; option java_package = \"dev.carillon.backend.v1\";";
  static final Pattern ANY_CALL = Pattern.compile("(?m)^ *rpc (?!.*\\(stream )");
  static final Pattern CALL =
      Pattern.compile("(?m)((?:^ *//.*\\R)*) *rpc (\\w+)\\((\\w+)\\)\\s+returns \\((\\w+)\\)");
  static final String SERVICE =
      """
      package dev.carillon.backend;

      import dev.carillon.backend.v1.*;
      import java.time.Duration;

      /** The calls of carillon.v1.%1$s. Each blocks, and throws {@link CarillonException} if it fails. */
      public final class %1$s {
        private final Caller caller;

        %1$s(Caller caller) {
          this.caller = caller;
        }

        /** Returns the same calls with another time for a call and all its retries. */
        public %1$s withTimeout(Duration timeout) {
          return new %1$s(caller.withTimeout(timeout));
        }
      %2$s}
      """;
  static final String METHOD =
      """

        /** %1$s */
        public %2$s %3$s(%4$s request) {
          return caller.call("%5$s", request, %2$s.getDefaultInstance());
        }
      """;

  public static void main(String[] arguments) throws IOException {
    for (String service : List.of("Chat", "Backend", "Moderation")) {
      String file = "carillon/v1/" + service.toLowerCase(Locale.ROOT) + ".proto";
      String contract = Files.readString(Path.of(arguments[0], file));
      write(Path.of(arguments[1], "contract", file), contract.replace(PACKAGE, PACKAGE + OPTIONS));
      write(
          Path.of(arguments[1], "services/dev/carillon/backend", service + ".java"),
          SERVICE.formatted(service, methods(service, contract)));
    }
  }

  static String methods(String service, String contract) {
    var calls = CALL.matcher(contract).results().toList();
    if (calls.size() != ANY_CALL.matcher(contract).results().count()) {
      throw new IllegalStateException("a call of " + service + " has a new form; extend CALL");
    }
    var code = new StringBuilder();
    for (var call : calls) {
      String name = call.group(2);
      String method = Character.toLowerCase(name.charAt(0)) + name.substring(1);
      String path = "carillon.v1." + service + "/" + name;
      code.append(
          METHOD.formatted(javadoc(call.group(1)), call.group(4), method, call.group(3), path));
    }
    return code.toString();
  }

  static String javadoc(String comment) {
    String text = comment.replaceAll("(?m)^ *//", "").replaceAll("\\s+", " ").strip();
    return Pattern.compile("[&<>@*\\\\]")
        .matcher(text)
        .replaceAll(special -> "&#" + (int) special.group().charAt(0) + ";");
  }

  static void write(Path file, String text) throws IOException {
    Files.createDirectories(file.getParent());
    Files.writeString(file, text);
  }
}
