import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import java.io.File;
import java.util.concurrent.ExecutionException;

/** jetcd, with the Lock service. See ../README.md. */
final class Main {
  private static final ByteSequence COUNTER = bytes("/app/counter");

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  private static File file(String variable) {
    return new File(System.getenv(variable));
  }

  private static Client connect(String[] urls) throws Exception {
    var builder = Client.builder().endpoints(urls);
    if (System.getenv("ETCDCTL_CA_FILE") != null) {
      builder.authority("127.0.0.1").sslContext(tls -> tls
          .trustManager(file("ETCDCTL_CA_FILE"))
          .keyManager(file("ETCDCTL_CERT_FILE"), file("ETCDCTL_KEY_FILE")));
    }
    var user = System.getenv("ETCDCTL_USERNAME");
    if (user != null) {
      builder.user(bytes(user.split(":")[0])).password(bytes(user.split(":")[1]));
    }
    return builder.build();
  }

  private static void increment(Client client) throws Exception {
    var read = client.getKVClient().get(COUNTER).get().getKvs().get(0);
    long next = Long.parseLong(read.getValue().toString(UTF_8)) + 1;
    var result = client.getKVClient().txn()
        .If(new Cmp(COUNTER, Cmp.Op.EQUAL, CmpTarget.version(read.getVersion())))
        .Then(Op.put(COUNTER, bytes(Long.toString(next)), PutOption.DEFAULT))
        .commit().get();
    if (result.isSucceeded()) {
      System.out.println("swapped " + next);
      if (next % 100 >= 80) {
        Thread.sleep(1000);
      }
    }
  }

  private static void lock(Client client, long lease) throws Exception {
    var held = client.getLockClient().lock(bytes("/app/lock"), lease).get().getKey();
    var owner = bytes("/app/owner");
    var name = bytes("java");
    client.getKVClient().put(owner, name).get();
    Thread.sleep(20);
    var second = client.getKVClient().put(owner, name, PutOption.builder().withPrevKV().build()).get();
    System.out.println("locked " + (second.getPrevKv().getValue().equals(name) ? 1 : 0));
    client.getLockClient().unlock(held).get();
  }

  public static void main(String[] urls) throws Exception {
    var client = connect(urls);
    long lease = client.getLeaseClient().grant(15).get().getID();
    var leased = PutOption.builder().withLeaseId(lease).build();
    client.getKVClient().put(bytes("/app/alive/java"), bytes("1"), leased).get();
    client.getWatchClient().watch(COUNTER, WatchOption.builder().withRevision(1).build(), response -> {
      for (var event : response.getEvents()) {
        System.out.println("event " + event.getKeyValue().getValue().toString(UTF_8));
      }
    });
    while (true) {
      try {
        client.getLeaseClient().keepAliveOnce(lease).get();
        increment(client);
        lock(client, lease);
      } catch (ExecutionException error) {
        System.err.println(error);
      }
      Thread.sleep(100);
    }
  }
}
