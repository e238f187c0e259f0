package io.github.lianadb.spring;

import io.github.lianadb.client.Session;

/** Holds the session that the starter's {@code Liana} bean uses on the current thread. */
public final class LianaSessions {
    // It is not inheritable, because a pooled thread would keep the session of the request that created the thread.
    private static final ThreadLocal<Session> CURRENT = new ThreadLocal<>();

    private LianaSessions() {}

    /**
     * Returns the session of the request for which this thread works, or null if there is none. You can pass the result
     * to another thread, and use it after the request has ended.
     */
    public static Session current() {
        return CURRENT.get();
    }

    /**
     * Returns a task that runs with the caller's session on any thread. Use it for a task that you submit to an
     * executor yourself. An {@code @Async} method does not need it.
     */
    public static Runnable wrap(Runnable task) {
        Session session = current();
        return () -> {
            Session previous = swap(session);
            try {
                task.run();
            } finally {
                swap(previous);
            }
        };
    }

    /** Sets the thread's session, and returns the previous one, which the caller must restore. Both may be null. */
    static Session swap(Session session) {
        Session previous = CURRENT.get();
        CURRENT.set(session);
        return previous;
    }
}
