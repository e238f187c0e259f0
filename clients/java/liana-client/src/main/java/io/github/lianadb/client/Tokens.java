package io.github.lianadb.client;

import java.util.ArrayDeque;
import java.util.function.Consumer;
import java.util.stream.Collectors;

/**
 * The consistency tokens of a session. The token in a response covers those that its request sent, so it replaces
 * them. Tokens of concurrent calls are joined with ".", and the server merges them in the next call.
 */
final class Tokens {
    /** It keeps the joined tokens well below the 4 KiB that a browser stores in a cookie. */
    private static final int MAX_LENGTH = 3000;

    record Token(long version, String text) {}

    private final Consumer<String> onWrite;
    /** It orders the listener's calls. The I/O thread never takes it, so a slow listener cannot stall that thread. */
    private final Object listenerLock = new Object();
    private String published;
    private final ArrayDeque<Token> parts = new ArrayDeque<>(2);
    private volatile Token current = new Token(0, "");

    Tokens(String initial, Consumer<String> onWrite) {
        this.onWrite = onWrite;
        if (initial != null && initial.length() <= 4096 && safeInCookie(initial)) {
            update(0, initial);
        }
        published = current.text;
    }

    /** Passes the session's token to the listener, unless the application already has that token. */
    void publish() {
        if (onWrite != null) {
            synchronized (listenerLock) {
                if (!current.text.equals(published)) {
                    published = current.text;
                    onWrite.accept(published);
                }
            }
        }
    }

    /** Returns the joined tokens, and the version to pass to {@link #update} after the call. */
    Token current() {
        return current;
    }

    /** Records the token of a response. */
    synchronized void update(long sentVersion, String received) {
        if (!received.isEmpty() && !received.equals(current.text)) {
            replace(sentVersion, received);
        }
    }

    /** Records the token of a watch. Even if it is present already, no call that is in flight can then replace it. */
    synchronized void add(String token) {
        replace(0, token);
    }

    private void replace(long sentVersion, String received) {
        // Concurrent reads return the same token. Its repetitions would otherwise fill the list.
        long version = current.version + 1;
        parts.removeIf(part -> part.version <= sentVersion || part.text.equals(received));
        parts.add(new Token(version, received));
        if (parts.size() > 1 && join().length() > MAX_LENGTH) {
            // "~" stands for the omitted tokens. It makes the server assume the strictest requirement once.
            parts.clear();
            parts.add(new Token(version, received + ".~"));
        }
        current = new Token(version, join());
    }

    /** Forgets the tokens that a call sent, and keeps those that were received since. */
    synchronized void discard(long sentVersion) {
        parts.removeIf(part -> part.version <= sentVersion);
        current = new Token(current.version, join());
    }

    private String join() {
        return parts.size() == 1 ? parts.peek().text : parts.stream().map(Token::text).collect(Collectors.joining("."));
    }

    private static boolean safeInCookie(String text) {
        for (int i = 0; i < text.length(); i++) {
            char c = text.charAt(i);
            if (c <= ' ' || c > '~' || c == '"' || c == ',' || c == ';' || c == '\\') {
                return false;
            }
        }
        return true;
    }
}
