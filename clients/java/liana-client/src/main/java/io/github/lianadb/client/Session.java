package io.github.lianadb.client;

/**
 * A view of a client in which reads see the earlier writes of one user, on any node. It is cheap to create, needs no
 * closing and is safe for concurrent calls. Get one from {@link LianaClient#session}.
 */
public class Session extends Liana {
    /** The name of the cookie in which all Liana clients keep the token. */
    public static final String COOKIE_NAME = "liana_session";

    Session(Scope scope) {
        super(scope);
    }

    /** Returns a view of this session whose reads also include the writes that its token does not cover. */
    @Override
    public Session linearizable() {
        return new Session(scope.withLinearizable());
    }

    /** Returns the state of the session for {@link LianaClient#session(String)}. It is safe in a cookie. */
    public String token() {
        return scope.tokens().current().text();
    }
}
