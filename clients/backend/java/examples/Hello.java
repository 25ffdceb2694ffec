import dev.carillon.backend.*;
import dev.carillon.backend.v1.*;

public class Hello {
  public static void main(String[] endpoints) {
    try (var client = Client.builder(endpoints).build()) {
      var content = Content.newBuilder().setText("Hello from Java!");
      var hello = SendMessageRequest.newBuilder().setConversationId("@alice").setContent(content);
      System.out.println(client.asUser("acme").sendMessage(hello.build()).getSeq());
    }
  }
}
