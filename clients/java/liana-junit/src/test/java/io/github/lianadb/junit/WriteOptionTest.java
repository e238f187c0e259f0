package io.github.lianadb.junit;

import static io.github.lianadb.client.WriteOption.expireAt;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.fail;

import io.github.lianadb.client.*;
import java.lang.reflect.Array;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class WriteOptionTest {
    @RegisterExtension
    static final LianaExtension LIANA = new LianaExtension(LianaServer.builder().schema("""
            vertices:
              - {name: user, metrics: [{name: views, periods: {step: 1d, keep: 7d}}]}
            edges:
              - {name: follow, from: user, to: user}
              - {name: friend, from: user, to: user}
              - {name: block, from: user, to: user}
              - {name: visit, from: user, to: user, conflicts: {by_time: 24h}}
            """));
    private static final Instant EXPIRY = Instant.parse("2200-01-01T00:00:00Z");
    private static long lastId;

    private final Session session = LIANA.client().session();

    private static Edge newEdge(String type) {
        return Edge.of(Vertex.of("user", ++lastId), type, Vertex.of("user", ++lastId));
    }

    @Test
    void anEdgeTakesItsExpiryFromTheOption() {
        List<Edge> edges = Stream.generate(() -> newEdge("follow")).limit(4).toList();
        session.addEdge(edges.get(0).withExpireAt(EXPIRY.plusSeconds(1)), expireAt(EXPIRY));
        session.toggleEdge(edges.get(1), expireAt(EXPIRY));
        session.mutateEdges(List.of(Mutation.add(edges.get(2), expireAt(EXPIRY)), Mutation.add(edges.get(3))));
        session.updateEdge(edges.get(3), expireAt(EXPIRY));

        for (Edge edge : edges) {
            assertEquals(EXPIRY, session.getEdge(edge).expireAt(), edge.toString());
        }
    }

    /** Finds the options and the writes by reflection, so that it also covers new ones. */
    @Test
    void everyOptionThatCompilesIsAccepted() throws ReflectiveOperationException {
        for (Method factory : WriteOption.class.getMethods()) {
            List<Method> writes = Stream.of(Liana.class, Mutation.class, Increment.class)
                    .flatMap(type -> Stream.of(type.getMethods()))
                    .filter(write -> write.isVarArgs() && optionType(write).isAssignableFrom(factory.getReturnType()))
                    .toList();
            assertFalse(writes.isEmpty(), "no write accepts " + factory.getName());

            for (Method write : writes) {
                try {
                    send(write, factory);
                } catch (InvocationTargetException | LianaException e) {
                    fail(write + " rejected " + factory.getName(), e);
                }
            }
        }
    }

    private static Class<?> optionType(Method write) {
        return write.getParameterTypes()[write.getParameterCount() - 1].getComponentType();
    }

    private static Object newOption(Method factory) throws ReflectiveOperationException {
        String name = factory.getName();
        String text = name.startsWith("if") ? "friend" : name.startsWith("unless") ? "block" : "id" + lastId;
        return invoke(factory, null, Map.of(
                String.class, text,
                long.class, 1L,
                Instant.class, name.equals("deleteAt") || name.equals("time") ? Instant.now() : EXPIRY,
                Duration.class, Duration.ofHours(1),
                Quota.class, Quota.perDay("daily", 5),
                Edge.Field[].class, new Edge.Field[] {Edge.Field.TIME}));
    }

    /** Sends a write with one option. Its edge exists, and its conditions hold. */
    private void send(Method write, Method factory) throws ReflectiveOperationException {
        Edge edge = newEdge(factory.getName().equals("deleteAt") ? "visit" : "follow").withProperties(Map.of("k", "v"));
        Counter counter = factory.getName().equals("time") ? edge.src().metric("views") : Counter.of("key" + lastId);
        session.mutateEdges(List.of(Mutation.add(edge), Mutation.add(Edge.of(edge.src(), "friend", edge.dst())),
                Mutation.add(Edge.of(edge.dst(), "friend", edge.src()))));

        boolean needsReceipt = factory.getName().equals("receiptTtl");
        Object options = Array.newInstance(optionType(write), needsReceipt ? 2 : 1);
        Array.set(options, 0, newOption(factory));
        if (needsReceipt) {
            Array.set(options, 1, WriteOption.receipt("visitor"));
        }

        Object item = write.getName().equals("mutateEdges") ? Mutation.add(edge) : Increment.of(counter, 1);
        Object result = invoke(write, session, Map.of(
                Edge.class, edge,
                Counter.class, counter,
                long.class, 1L,
                List.class, List.of(item),
                options.getClass(), options));

        if (result instanceof Mutation mutation) {
            session.mutateEdges(List.of(mutation));
        } else if (result instanceof Increment increment) {
            session.batchIncrBy(List.of(increment));
        }
    }

    private static Object invoke(Method method, Object receiver, Map<Class<?>, Object> argumentsByType)
            throws ReflectiveOperationException {
        return method.invoke(receiver, Stream.of(method.getParameterTypes()).map(argumentsByType::get).toArray());
    }
}
