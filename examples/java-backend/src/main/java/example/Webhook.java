package example;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNullElse;

import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Instant;
import java.util.HexFormat;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import org.openapitools.client.JSON;
import org.openapitools.client.model.MessageShape;

/** Prints the messages that the server reports as stored. */
final class Webhook implements HttpHandler {
  private static final int MAX_BODY_BYTES = 16 << 20;
  private static final int MAX_CLOCK_SKEW_SECONDS = 300;

  private final SecretKeySpec key;

  Webhook(String secret) {
    key = new SecretKeySpec(secret.getBytes(UTF_8), "HmacSHA256");
  }

  @Override
  public void handle(HttpExchange exchange) throws IOException {
    try (exchange) {
      byte[] body = exchange.getRequestBody().readNBytes(MAX_BODY_BYTES);
      if (!hasValidSignature(exchange.getRequestHeaders(), body)) {
        exchange.sendResponseHeaders(401, -1);
        return;
      }
      if ("event=msg.notify".equals(exchange.getRequestURI().getQuery())) {
        printMessages(JSON.deserialize(new String(body, UTF_8), MessageShape[].class));
      }
      exchange.sendResponseHeaders(200, -1);
    }
  }

  private static void printMessages(MessageShape[] messages) {
    // The server can report a message twice. If that matters, skip the ids that you have handled.
    for (MessageShape message : messages) {
      IO.println("webhook: message " + message.getMessageId() + " from " + message.getFromUid());
    }
  }

  /** Returns whether the server has signed the request recently. */
  private boolean hasValidSignature(Headers headers, byte[] body) {
    String timestamp = requireNonNullElse(headers.getFirst("X-Wukong-Timestamp"), "");
    String id = requireNonNullElse(headers.getFirst("X-Wukong-Id"), "");
    String signature = requireNonNullElse(headers.getFirst("X-Wukong-Signature"), "");
    // With a dot in the id, a forger could move the start of a signed body into the id.
    if (!timestamp.matches("\\d{1,12}") || id.contains(".")) {
      return false;
    }
    long ageSeconds = Instant.now().getEpochSecond() - Long.parseLong(timestamp);
    String expected = computeSignature(timestamp, id, body);
    return Math.abs(ageSeconds) <= MAX_CLOCK_SKEW_SECONDS
        && MessageDigest.isEqual(expected.getBytes(UTF_8), signature.getBytes(UTF_8));
  }

  private String computeSignature(String timestamp, String id, byte[] body) {
    try {
      Mac mac = Mac.getInstance(key.getAlgorithm());
      mac.init(key);
      mac.update((timestamp + "." + id + ".").getBytes(UTF_8));
      return "v1=" + HexFormat.of().formatHex(mac.doFinal(body));
    } catch (GeneralSecurityException error) {
      throw new IllegalStateException("this JDK lacks HmacSHA256", error);
    }
  }
}
