import com.google.common.collect.ImmutableList;
import com.google.protobuf.Empty;
import com.google.protobuf.Int32Value;
import io.github.lianadb.client.*;
import io.grpc.CallOptions;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.MethodDescriptor;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ClientCalls;

/** Calls a server through its own gRPC and through the client. The arguments are an address and a counter's key. */
public class Application {
    public static void main(String[] args) {
        for (Class<?> type : ImmutableList.of(ManagedChannel.class, Empty.class, ImmutableList.class)) {
            System.out.println(type.getProtectionDomain().getCodeSource().getLocation());
        }
        var check = MethodDescriptor.<Empty, Int32Value>newBuilder()
                .setRequestMarshaller(ProtoUtils.marshaller(Empty.getDefaultInstance()))
                .setResponseMarshaller(ProtoUtils.marshaller(Int32Value.getDefaultInstance()))
                .setType(MethodDescriptor.MethodType.UNARY).setFullMethodName("grpc.health.v1.Health/Check").build();
        ManagedChannel channel = ManagedChannelBuilder.forTarget(args[0]).usePlaintext().build();
        try (LianaClient client = LianaClient.builder(args[0]).build()) {
            Session session = client.session();
            Counter counter = Counter.of(args[1]);
            for (int i = 0; i < 20; i++) {
                session.incrBy(counter, 1);
            }
            var health = ClientCalls.blockingUnaryCall(channel, check, CallOptions.DEFAULT, Empty.getDefaultInstance());
            System.out.print("health=" + health.getValue() + " value=" + session.getCounter(counter));
            session.getEdge(Edge.of(Vertex.of("user", 1), "like", Vertex.of("note", 1)));
        } catch (LianaException.NotFound e) {
            System.out.println(" error=" + e.reason());
        } finally {
            channel.shutdownNow();
        }
    }
}
