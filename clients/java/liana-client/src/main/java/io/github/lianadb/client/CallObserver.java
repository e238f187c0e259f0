package io.github.lianadb.client;

/**
 * Observes calls for metrics and traces. It sees each call or watch once, however many attempts that takes, and it
 * does not affect multiplexing or hedging. An exception from an observer is logged and does not fail the call.
 */
@FunctionalInterface
public interface CallObserver {
    /**
     * Runs on the calling thread before a call is sent.
     *
     * @param method the name of the RPC, such as "liana.v1.Graph/AddEdge"
     * @return the observer of this call, or null to ignore the call
     */
    ObservedCall start(String method);

    /** One call in progress. */
    interface ObservedCall {
        /** Returns the W3C traceparent to send, or null. Only 1 to 128 printable ASCII characters are sent. */
        String traceparent();

        /**
         * Runs once: on the calling thread for a blocking call, and on the callback executor for a future or a watch.
         *
         * @param error why the call failed, or null
         */
        void end(Throwable error);
    }
}
