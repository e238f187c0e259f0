package io.github.lianadb.client;

/**
 * A view of a client in which reads see the earlier writes of one user, on any node. It is cheap to create, needs no
 * closing and is safe for concurrent calls. Get one from {@link LianaClient#session}.
 */
public class Session extends Liana {
    /** The name of the cookie in which all Liana clients keep the token. */
    public static final String COOKIE_NAME = "liana_session";

    final Tokens tokens;

    Session(Scope scope) {
        super(scope);
        tokens = scope.tokens().get();
    }

    /** Returns the state of the session for {@link LianaClient#session(String)}. It is safe in a cookie. */
    public String token() {
        return tokens.current().text();
    }
}
