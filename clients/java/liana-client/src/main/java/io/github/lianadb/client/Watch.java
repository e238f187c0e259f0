package io.github.lianadb.client;

import io.github.lianadb.liana.v1.WatchResponse;
import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/**
 * A stream of committed changes that resumes after node failures. Delivery is at least once, and changes with the
 * same source vertex arrive in order. The first batch and heartbeats have no changes. You can store the resume token
 * of a batch once you have processed the batch.
 *
 * <p>Iterate on one thread. The iteration ends after {@link #close}, which any thread may call, or when a watch with
 * {@link WatchQuery#untilCaughtUp} has caught up. It throws {@link LianaException} if resuming is impossible, if the
 * client is closed or if the thread is interrupted.
 */
public class Watch implements Iterable<ChangeBatch>, AutoCloseable {
    private final Watcher watcher;
    private CompletableFuture<WatchResponse> next;
    private volatile boolean closed;

    Watch(Watcher watcher) {
        this.watcher = watcher;
        next = watcher.first;
        peek();
    }

    private WatchResponse peek() {
        if (next == null) {
            next = watcher.next();
        }
        Cluster.await(next, () -> watcher.cluster.cancel(watcher));
        try {
            return closed ? null : next.join();
        } catch (CompletionException e) {
            throw (LianaException) e.getCause().fillInStackTrace();
        }
    }

    /** Returns an iterator that continues after the last batch that any iterator of this watch returned. */
    @Override
    public Iterator<ChangeBatch> iterator() {
        return new Iterator<>() {
            private WatchResponse batch;

            @Override
            public boolean hasNext() {
                return batch != null || (batch = peek()) != null;
            }

            @Override
            public ChangeBatch next() {
                if (!hasNext()) {
                    throw new NoSuchElementException();
                }
                ChangeBatch result = ChangeBatch.fromProto(batch);
                batch = null;
                next = null;
                return result;
            }
        };
    }

    @Override
    public void close() {
        closed = true;
        watcher.cluster.cancel(watcher);
    }
}
