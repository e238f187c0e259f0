import io.github.lianadb.client.Edge;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Vertex;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Reads lists with Liana's client and with JDBC, for lianabench. The type ListDriver in internal/target describes the
 * arguments, the input and the output.
 */
final class ListDriver {
    private record Liker(Object id, Instant time) {
        String format() {
            return id + " " + time.getEpochSecond();
        }
    }

    private ListDriver() {}

    static void main(String[] args) throws SQLException {
        var builder = LianaClient.builder(args[0]).apiKey(System.getenv("LIANA_KEY"));
        String caFile = System.getenv("LIANA_CA");
        if (!caFile.isEmpty()) {
            builder.tls(Path.of(caFile));
        }

        // This threshold prepares each statement on the server at once, and selects the binary format.
        String url = "jdbc:postgresql://127.0.0.1:" + args[1]
                + "/postgres?user=bench&sslmode=disable&prepareThreshold=-1";
        try (LianaClient liana = builder.build(); Connection postgres = DriverManager.getConnection(url)) {
            serve(liana, postgres);
        }
    }

    private static void serve(LianaClient liana, Connection postgres) throws SQLException {
        // The page is a stream, so that only a check pays for its conversion.
        Stream<Liker> page = Stream.empty();
        for (String line = IO.readln(); line != null; line = IO.readln()) {
            String[] fields = line.split("\t", -1);
            String answer = "";
            switch (fields[0]) {
                case "liana" -> page = readLiana(liana, fields[1], fields[2], fields[3], Integer.parseInt(fields[4]));
                case "postgres" -> page = readPostgres(postgres, fields[1], fields[2]);
                default -> answer = page.map(Liker::format).collect(Collectors.joining(","));
            }
            IO.println(answer);
        }
    }

    private static Stream<Liker> readLiana(
            LianaClient liana, String ids, String vertexType, String edgeType, int size) {
        List<Edge> edges = List.of();
        for (String id : ids.split(",", -1)) {
            // The copy makes sure that every edge is decoded, as every row of JDBC is.
            edges = new ArrayList<>(liana.listEdges(Vertex.of(vertexType, id).in(edgeType), size, "").items());
        }
        return edges.stream().map(edge -> new Liker(edge.src().id(), edge.time()));
    }

    private static Stream<Liker> readPostgres(Connection postgres, String ids, String sql) throws SQLException {
        List<Liker> likers = List.of();
        try (var statement = postgres.prepareStatement(sql.replace("$1", "?"))) {
            for (String id : ids.split(",", -1)) {
                statement.setString(1, id);
                likers = new ArrayList<>();
                try (var rows = statement.executeQuery()) {
                    while (rows.next()) {
                        likers.add(new Liker(rows.getObject(1), rows.getObject(2, OffsetDateTime.class).toInstant()));
                    }
                }
            }
        }
        return likers.stream();
    }
}
