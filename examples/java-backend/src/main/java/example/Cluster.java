package example;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonParseException;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import okhttp3.OkHttpClient;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.JSON;
import org.openapitools.client.api.BuildAChatApi;
import org.openapitools.client.api.GroupsAndMembersApi;
import org.openapitools.client.model.NewSubscribersBody;
import org.openapitools.client.model.SendBody;
import org.openapitools.client.model.SentShape;

/** Sends requests to one node, and moves to the next node when it fails. It is thread-safe. */
final class Cluster {
  private static final int GROUP_CHANNEL_TYPE = 2;
  private static final int REASON_SUCCESS = 1;

  private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(5);
  private static final Duration RETRY_DELAY = Duration.ofMillis(500);
  private static final int MAX_ATTEMPTS = 20;

  private interface Request<T> {
    T sendTo(ApiClient node) throws ApiException;
  }

  private final List<ApiClient> nodes;
  private final AtomicInteger current = new AtomicInteger();

  Cluster(List<String> urls, String backendToken) {
    // By default, OkHttp would also repeat the requests that are not safe to retry.
    OkHttpClient http =
        new OkHttpClient.Builder()
            .callTimeout(REQUEST_TIMEOUT)
            .retryOnConnectionFailure(false)
            .build();
    nodes = urls.stream().map(url -> new ApiClient(http).setBasePath(url)).toList();
    nodes.forEach(node -> node.addDefaultHeader("token", backendToken));
  }

  /**
   * Adds a user to a group, and creates the group if it doesn't exist. Don't remove the user
   * concurrently, because a retry would undo the removal.
   */
  void addMember(String group, String uid) throws ApiException, InterruptedException {
    var body =
        new NewSubscribersBody()
            .channelId(group)
            .channelType(GROUP_CHANNEL_TYPE)
            .subscribers(List.of(uid));
    retry(node -> new GroupsAndMembersApi(node).postChannelSubscriberAdd(body));
  }

  /** Sends a text message to a group, and returns the message's id. */
  long sendText(String group, String sender, String text)
      throws ApiException, InterruptedException {
    byte[] payload = JSON.serialize(Map.of("type", 1, "content", text)).getBytes(UTF_8);
    // All attempts use the same client_msg_no, so the server stores the message only once.
    var body =
        new SendBody()
            .channelId(group)
            .channelType(GROUP_CHANNEL_TYPE)
            .fromUid(sender)
            .clientMsgNo(UUID.randomUUID().toString())
            .payload(Base64.getEncoder().encodeToString(payload));
    SentShape sent =
        retry(node -> new BuildAChatApi(node).postMessageSend(body, null)).getSentShape();
    // A rejected message also returns HTTP 200.
    if (sent.getReason() != REASON_SUCCESS) {
      throw new ApiException("the message was rejected with reason " + sent.getReason());
    }
    return sent.getMessageId();
  }

  /**
   * Sends a request until a node handles it. A failed attempt may have taken effect, so the request
   * must be safe to repeat.
   */
  private <T> T retry(Request<T> request) throws ApiException, InterruptedException {
    for (int attempt = 1; ; attempt++) {
      int index = current.get();
      ApiClient node = nodes.get(index);
      try {
        return request.sendTo(node);
      } catch (ApiException | JsonParseException error) { // Gson fails if a response is cut off.
        if (isRejection(error) || attempt == MAX_ATTEMPTS) {
          throw error;
        }
        System.err.println(node.getBasePath() + " failed, trying the next node: " + error);
      }
      current.compareAndSet(index, (index + 1) % nodes.size());
      Thread.sleep(RETRY_DELAY);
    }
  }

  private static boolean isRejection(Exception error) {
    return error instanceof ApiException api && api.getCode() >= 400 && api.getCode() < 500;
  }
}
