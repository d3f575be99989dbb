import com.google.gson.Gson;
import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import io.grpc.*;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.AbstractStub;
import io.grpc.stub.MetadataUtils;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Function;
import kvstore.v1.KvStoreGrpc;
import kvstore.v1.Kvstore.*;

class Client {
    static final Metadata.Key<String> KEY =
        Metadata.Key.of("idempotency-key", Metadata.ASCII_STRING_MARSHALLER);
    static final Set<Status.Code> PASSING =
        Set.of(Status.Code.UNAVAILABLE, Status.Code.UNKNOWN, Status.Code.DEADLINE_EXCEEDED);

    final KvStoreGrpc.KvStoreBlockingStub store;

    Client() throws IOException {
        NameResolverRegistry.getDefaultRegistry().register(new Nodes());
        String json = Files.readString(Path.of("service.json"));
        Map<String, ?> config = new Gson().fromJson(json, Map.class);
        ManagedChannel channel = ManagedChannelBuilder.forTarget("balsa:///nodes")
            .usePlaintext().enableRetry().defaultServiceConfig(config)
            .keepAliveTime(10, TimeUnit.SECONDS).keepAliveTimeout(3, TimeUnit.SECONDS)
            .keepAliveWithoutCalls(true).build();
        // This library has no option for the longest pause between two attempts to connect.
        new Timer(true).schedule(new TimerTask() {
            @Override public void run() { channel.resetConnectBackoff(); }
        }, 1000, 1000);
        store = KvStoreGrpc.newBlockingStub(channel);
    }

    static String newKey() {
        UUID random = UUID.randomUUID();
        long time = System.currentTimeMillis() << 16 | 0x7000;
        long high = time | random.getMostSignificantBits() & 0xfff;
        return new UUID(high, random.getLeastSignificantBits()).toString();
    }

    static <S extends AbstractStub<S>, R> R call(S stub, String idempotencyKey, Function<S, R> send)
            throws InterruptedException {
        Metadata metadata = new Metadata();
        metadata.put(KEY, idempotencyKey);
        S keyed = stub.withInterceptors(MetadataUtils.newAttachHeadersInterceptor(metadata));
        for (Deadline end = Deadline.after(30, TimeUnit.SECONDS); ; Thread.sleep(200)) {
            try {
                return send.apply(keyed.withDeadlineAfter(5, TimeUnit.SECONDS));
            } catch (StatusRuntimeException error) {
                if (!PASSING.contains(error.getStatus().getCode()) || end.isExpired()) throw error;
            }
        }
    }

    PutResponse put(ByteString key, ByteString value, String idempotencyKey)
            throws InterruptedException {
        PutRequest request = PutRequest.newBuilder().setKey(key).setValue(value).build();
        return call(store, idempotencyKey, stub -> stub.put(request));
    }

    static String reason(StatusRuntimeException error) throws InvalidProtocolBufferException {
        for (Any detail : StatusProto.fromThrowable(error).getDetailsList()) {
            if (!detail.is(ErrorInfo.class)) continue;
            ErrorInfo info = detail.unpack(ErrorInfo.class);
            if (info.getDomain().equals("balsa")) return info.getReason();
        }
        return null;
    }
}

/** Resolves every balsa: address to all nodes. */
class Nodes extends NameResolverProvider {
    static final List<EquivalentAddressGroup> ALL = List.of(
        node("127.0.0.1", 6000), node("127.0.0.1", 6100), node("127.0.0.1", 6200));

    static EquivalentAddressGroup node(String host, int port) {
        return new EquivalentAddressGroup(new InetSocketAddress(host, port));
    }

    @Override protected boolean isAvailable() { return true; }
    @Override protected int priority() { return 4; }
    @Override public String getDefaultScheme() { return "balsa"; }
    @Override public NameResolver newNameResolver(URI target, NameResolver.Args args) {
        if (!"balsa".equals(target.getScheme())) return null;
        return new NameResolver() {
            @Override public String getServiceAuthority() { return "balsa"; }
            @Override public void start(Listener2 listener) {
                listener.onResult(ResolutionResult.newBuilder().setAddresses(ALL).build());
            }
            @Override public void shutdown() {}
        };
    }
}
