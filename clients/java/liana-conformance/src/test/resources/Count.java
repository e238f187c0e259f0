import io.github.lianadb.client.Counter;
import io.github.lianadb.client.LianaClient;

/** Counts to 100 on the server at the given address, and prints the result. */
void main(String[] args) {
    try (LianaClient client = LianaClient.builder(args[0]).build()) {
        Counter counter = Counter.of("calls");
        for (int i = 0; i < 100; i++) {
            client.incrBy(counter, 1);
        }
        IO.println(client.linearizable().getCounter(counter));
    }
}
