package io.github.lianadb.docs;

import static java.util.stream.Collectors.joining;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A Java block of a Markdown page.
 *
 * <p>A block has either statements, or members of a class if it declares a method or a public class. It may use the
 * variables {@code client} and {@code liana}, and must import what {@link #TEMPLATE} does not. Each comment
 * {@code // → text} gives one line of its output.
 *
 * @param line the number of the block's first line in the page
 */
record Example(Path page, long line, String code) {
    private static final Pattern BLOCK = Pattern.compile("(?ms)^ *```java\\n(.*?)^ *```$");
    private static final Pattern IMPORT = Pattern.compile("(?m)^import .*;$");
    private static final Pattern METHOD = Pattern.compile("(?m)^\\w[\\w<>,.? ]* \\w+\\(.*\\{$");
    private static final Pattern PROGRAM = Pattern.compile("(?m)^public class (\\w+)");
    private static final Pattern OUTPUT = Pattern.compile("// → (.*)");

    private static final String TEMPLATE = """
            import io.github.lianadb.client.*;
            import java.io.*;
            import java.nio.file.*;
            import java.time.*;
            import java.time.temporal.*;
            import java.util.*;
            import java.util.concurrent.*;
            import java.util.function.*;
            %s
            public class %s {
                static io.github.lianadb.junit.LianaServer server;
                static LianaClient client;
                static Session liana;
                %s
                public static void run(io.github.lianadb.junit.LianaServer started) throws Exception {
                    server = started;
                    client = server.client();
                    liana = client.session();
                    %s
                }
            }
            """;

    static List<Example> readAll(Path page) throws IOException {
        String text = Files.readString(page);
        var examples = new ArrayList<Example>();
        for (MatchResult block : BLOCK.matcher(text).results().toList()) {
            long line = text.substring(0, block.start(1)).lines().count() + 1;
            examples.add(new Example(page, line, block.group(1)));
        }
        return examples;
    }

    /** Returns a name that locates the block in compiler errors and stack traces. */
    String className() {
        return "Example_" + toString().replaceAll("\\W", "_");
    }

    List<String> expectedOutput() {
        return OUTPUT.matcher(code).results().map(comment -> comment.group(1)).toList();
    }

    /** Returns a class whose method {@code run} runs the block against a server. */
    String source() {
        String imports = IMPORT.matcher(code).results().map(MatchResult::group).collect(joining("\n"));
        String body = IMPORT.matcher(code).replaceAll("")
                .replace("\"127.0.0.1:7400\"", "server.address()")
                .replace("\"127.0.0.1:7402\"", "server.respAddress()");
        Matcher program = PROGRAM.matcher(body);
        if (program.find()) {
            return TEMPLATE.formatted(imports, className(), body, program.group(1) + ".main(new String[0]);");
        }
        if (METHOD.matcher(body).find()) {
            return TEMPLATE.formatted(imports, className(), body, "");
        }
        return TEMPLATE.formatted(imports, className(), "", body);
    }

    @Override
    public String toString() {
        return page.getParent().getFileName() + "/" + page.getFileName() + ":" + line;
    }
}
