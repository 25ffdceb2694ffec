import dev.carillon.backend.*;
import dev.carillon.backend.v1.*;
import java.nio.file.*;

public class Send {
  public static void main(String[] arguments) throws Exception {
    var options = Client.builder(System.getenv("CARILLON_ENDPOINTS").split(","));
    options.apiKey(System.getenv("CARILLON_API_KEY")).ca(Files.readAllBytes(Path.of("ca.pem")));
    try (var client = options.build()) {
      var profile = ProfileUpdate.newBuilder().setName("Acme");
      var acme = UserUpdate.newBuilder().setUserId("acme").setUpdate(profile);
      client.backend().updateUsers(UpdateUsersRequest.newBuilder().addUsers(acme).build());
      var content = Content.newBuilder().setText("Welcome from Java!");
      var welcome = SendMessageRequest.newBuilder().setConversationId("@alice").setContent(content);
      client.asUser("acme").sendMessage(welcome.build());
    }
    var signer = TokenSigner.fromPrivateKey(Files.readString(Path.of("token-key.pem")));
    System.out.println(signer.withKeyId("key-1").mint("alice")); // for Alice's app
  }
}
