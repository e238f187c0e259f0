package io.github.lianadb.client;

import java.lang.System.Logger.Level;
import java.util.regex.Pattern;

/** Keeps the failures of a {@link CallObserver} from changing the result of a call. Both components may be null. */
record Observation(CallObserver.ObservedCall call, String traceparent) {
    private static final Observation NONE = new Observation(null, null);
    /** Any other value could break the stream that the call shares with others. */
    private static final Pattern SENDABLE = Pattern.compile("[!-~]{1,128}");

    static Observation start(CallObserver observer, String method) {
        if (observer == null) {
            return NONE;
        }
        CallObserver.ObservedCall call = null;
        try {
            call = observer.start(method);
            String traceparent = call == null ? null : call.traceparent();
            if (traceparent != null && SENDABLE.matcher(traceparent).matches()) {
                return new Observation(call, traceparent);
            }
        } catch (RuntimeException e) {
            log(e);
        }
        return new Observation(call, null);
    }

    void end(Throwable error) {
        if (call == null) {
            return;
        }
        try {
            call.end(error);
        } catch (RuntimeException e) {
            log(e);
        }
    }

    private static void log(RuntimeException e) {
        System.getLogger(CallObserver.class.getName()).log(Level.WARNING, "The call observer failed", e);
    }
}
