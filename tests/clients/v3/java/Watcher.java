import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Watch;

/** Watches one key with jetcd, and prints what its listener gets. See ../README.md. */
final class Watcher {
  public static void main(String[] arguments) throws Exception {
    var client = Client.builder().endpoints(arguments[0]).build();
    var listener = Watch.listener(
        response -> response.getEvents().forEach(
            event -> System.out.println("event " + event.getKeyValue().getValue().toString(UTF_8))),
        error -> System.out.println("error " + error.getMessage()));
    client.getWatchClient().watch(ByteSequence.from(arguments[1], UTF_8), listener);
    Thread.currentThread().join();
  }
}
