import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs a Debezium connector and publishes its events as Kafka Connect does: with their keys and
 * tombstones, and with the default partitioner. The arguments are the broker's address and a file
 * with the connector's properties.
 */
public final class Engine {
  public static void main(String[] args) throws Exception {
    var properties = new Properties();
    try (var in = Files.newBufferedReader(Path.of(args[1]))) {
      properties.load(in);
    }
    var producer =
        new KafkaProducer<>(
            Map.<String, Object>of("bootstrap.servers", args[0]),
            new StringSerializer(),
            new StringSerializer());
    DebeziumEngine.create(Json.class)
        .using(properties)
        .using((success, message, error) -> exit(message, error))
        .notifying((events, committer) -> publish(producer, events, committer))
        .build()
        .run();
  }

  private static void publish(
      KafkaProducer<String, String> producer,
      List<ChangeEvent<String, String>> events,
      DebeziumEngine.RecordCommitter<ChangeEvent<String, String>> committer)
      throws InterruptedException {
    for (var event : events) {
      producer.send(
          new ProducerRecord<>(event.destination(), event.key(), event.value()),
          (metadata, error) -> {
            if (error != null) {
              exit("Kafka rejected an event", error);
            }
          });
    }
    producer.flush();
    for (var event : events) {
      committer.markProcessed(event);
    }
    committer.markBatchFinished();
  }

  private static void exit(String message, Throwable error) {
    System.err.println(message);
    if (error != null) {
      error.printStackTrace();
    }
    Runtime.getRuntime().halt(1);
  }
}
