package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

class TokensTest {
    @Test
    void joinsOnlyTheTokensOfConcurrentCalls() {
        var tokens = new Tokens("a", null);
        long sent = tokens.current().version();
        tokens.update(sent, "b");
        tokens.update(sent, "c");
        assertEquals("b.c", tokens.current().text());
        tokens.discard(sent);
        assertEquals("b.c", tokens.current().text());
        tokens.update(tokens.current().version(), "d");
        assertEquals("d", tokens.current().text());
    }

    @Test
    void keepsATokenOnceIfManyCallsReturnIt() {
        var tokens = new Tokens("a", null);
        long sent = tokens.current().version();
        tokens.update(sent, "b");
        for (int i = 0; i < 3000; i++) {
            tokens.update(sent, "c");
        }
        assertEquals("b.c", tokens.current().text());
    }

    @Test
    void replacesALongListWithTheNewestToken() {
        var tokens = new Tokens(null, null);
        tokens.update(0, "a".repeat(2999));
        long sent = tokens.current().version();
        tokens.update(0, "b");
        assertEquals("b.~", tokens.current().text());
        tokens.update(sent, "c");
        assertEquals("b.~.c", tokens.current().text());
    }

    @Test
    void ignoresATokenThatIsUnsafeInACookie() {
        assertEquals("", new Tokens("a; Domain=example.com", null).current().text());
        assertEquals("", new Tokens("a".repeat(4097), null).current().text());
    }

    @Test
    void publishesATokenThatAReadReturnedFirst() {
        var published = new ArrayList<String>();
        var tokens = new Tokens("a", published::add);
        tokens.publish();
        tokens.update(1, "b");
        tokens.update(1, "b");
        tokens.publish();
        tokens.publish();
        assertEquals(List.of("b"), published);
    }
}
