import com.sun.net.httpserver.*;
import dev.carillon.backend.*;
import java.net.InetSocketAddress;

public class Receive {
  public static void main(String[] arguments) throws Exception {
    var verifier = new WebhookVerifier(System.getenv("CARILLON_WEBHOOK_SECRET"));
    HttpHandler receive =
        exchange -> {
          try {
            byte[] body = exchange.getRequestBody().readAllBytes();
            for (var event : verifier.events(body, exchange.getRequestHeaders())) {
              if (event.hasMessageCreated()) {
                System.out.println(event.getMessageCreated().getContent().getText());
              }
            }
            exchange.sendResponseHeaders(200, -1);
          } catch (WebhookException error) {
            exchange.sendResponseHeaders(401, -1);
          }
        };
    int port = Integer.parseInt(System.getenv("PORT"));
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
    server.createContext("/chat-events", receive);
    server.start();
  }
}
