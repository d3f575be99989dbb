// See README.md.
import com.google.gson.Gson;
import com.google.protobuf.ByteString;
import io.grpc.StatusRuntimeException;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import kvstore.v1.Kvstore.WatchRequest;

class Caller {
    public static void main(String[] arguments) throws Exception {
        Client client = new Client();
        ExecutorService threads = Executors.newCachedThreadPool();
        threads.submit(() -> follow(client));
        for (Scanner words = new Scanner(System.in); words.hasNext(); ) {
            String name = words.next(), given = words.next();
            threads.submit(() -> putAndSay(client, name, given.equals("-") ? Client.newKey() : given));
        }
    }

    static Void putAndSay(Client client, String name, String key) throws Exception {
        Object result;
        try {
            var response = client.put(ByteString.copyFromUtf8(name), ByteString.copyFromUtf8("1"), key);
            result = Map.of("version", "" + response.getVersion());
        } catch (StatusRuntimeException error) {
            String reason = "" + Client.reason(error);
            result = Map.of("error", Map.of("idempotency_key", key, "reason", reason, "text", "" + error));
        }
        System.out.println(name + " " + new Gson().toJson(result));
        return null;
    }

    static Void follow(Client client) throws InterruptedException {
        WatchRequest request = WatchRequest.newBuilder().setPrefix(ByteString.copyFromUtf8("mark")).build();
        for (;;) {
            try {
                client.store.watch(request).forEachRemaining(response -> response.getEventsList()
                    .forEach(event -> System.out.println(event.getValue().toStringUtf8())));
            } catch (StatusRuntimeException error) {
                Thread.sleep(200);
            }
        }
    }
}
