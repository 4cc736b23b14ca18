package example;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.auth0.jwt.JWT;
import com.auth0.jwt.algorithms.Algorithm;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Scanner;
import java.util.UUID;
import org.openapitools.client.ApiException;

/** A small backend for Wukong. It creates a group, and sends each line of its input there. */
public final class Main {
  private Main() {}

  static void main() throws ApiException, InterruptedException, IOException {
    String token = signLoginToken("bob", requireEnv("WK_WUKONG_TOKENSECRET"));
    IO.println("login token for bob: " + token);

    String urls = System.getenv().getOrDefault("WUKONG_API", "http://127.0.0.1:5001");
    var cluster = new Cluster(List.of(urls.split(",")), requireEnv("WK_BACKENDTOKEN"));
    HttpServer server = startWebhook(requireEnv("WK_WUKONG_WEBHOOKSECRET"));
    try (var lines = new Scanner(System.in, UTF_8)) {
      String group = "lunch-" + UUID.randomUUID();
      cluster.addMember(group, "alice");
      cluster.addMember(group, "bob");
      IO.println("type messages for the group " + group);

      while (lines.hasNextLine()) {
        long id = cluster.sendText(group, "alice", lines.nextLine());
        IO.println("sent message " + id);
      }
    } finally {
      server.stop(0);
    }
  }

  /** Returns a token with which the user's app can connect for an hour. */
  private static String signLoginToken(String uid, String secret) {
    Instant now = Instant.now();
    return JWT.create()
        .withSubject(uid)
        .withIssuedAt(now)
        .withExpiresAt(now.plus(Duration.ofHours(1)))
        .sign(Algorithm.HMAC256(secret));
  }

  private static HttpServer startWebhook(String secret) throws IOException {
    int port = Integer.parseInt(System.getenv().getOrDefault("WEBHOOK_PORT", "5480"));
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
    server.createContext("/webhook", new Webhook(secret));
    server.start();
    return server;
  }

  private static String requireEnv(String name) {
    String value = System.getenv(name);
    if (value == null || value.isEmpty()) {
      throw new IllegalStateException(name + " is not set; export the variables in backend.env");
    }
    return value;
  }
}
