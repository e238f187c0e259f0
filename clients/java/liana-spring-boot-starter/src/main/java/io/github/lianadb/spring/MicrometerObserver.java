package io.github.lianadb.spring;

import io.github.lianadb.client.CallObserver;
import io.github.lianadb.client.LianaException;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.observation.transport.Kind;
import io.micrometer.observation.transport.SenderContext;
import java.util.HashMap;
import java.util.Map;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.util.ClassUtils;

/**
 * Reports each call as a Micrometer observation, or to a timer if the application has only a meter registry, as on
 * Spring Boot 2.7. It looks up the registry after all beans exist, because a gauge that reads from Liana would
 * otherwise cause a dependency cycle. Only the nested classes refer to Micrometer, which may be absent.
 */
final class MicrometerObserver implements CallObserver, SmartInitializingSingleton {
    private static final String NAME = "liana.client.calls";
    private static final ObservedCall UNOBSERVED = new Unobserved();

    private final BeanFactory beans;
    private volatile CallObserver delegate;

    MicrometerObserver(BeanFactory beans) {
        this.beans = beans;
    }

    @Override
    public void afterSingletonsInstantiated() {
        ClassLoader loader = getClass().getClassLoader();
        if (ClassUtils.isPresent("io.micrometer.observation.ObservationRegistry", loader)) {
            delegate = Observed.observer(beans);
        }
        if (delegate == null && ClassUtils.isPresent("io.micrometer.core.instrument.MeterRegistry", loader)) {
            delegate = Timed.observer(beans);
        }
    }

    @Override
    public ObservedCall start(String method) {
        return delegate == null ? UNOBSERVED : delegate.start(method);
    }

    private static String outcome(Throwable error) {
        if (error == null) {
            return "OK";
        }
        if (error instanceof LianaException e && !e.reason().isEmpty()) {
            return e.reason();
        }
        return "CLIENT_ERROR";
    }

    private record Observed(Observation observation, String traceparent) implements ObservedCall {
        static CallObserver observer(BeanFactory beans) {
            var registry = beans.getBeanProvider(ObservationRegistry.class).getIfUnique();
            return registry == null ? null : method -> start(registry, method);
        }

        static Observed start(ObservationRegistry registry, String method) {
            // Micrometer Tracing adds the headers of the new span when the observation starts.
            var headers = new HashMap<String, String>();
            var context = new SenderContext<Map<String, String>>(Map::put, Kind.CLIENT);
            context.setCarrier(headers);
            context.setRemoteServiceName("lianad");
            var observation = Observation.createNotStarted(NAME, () -> context, registry)
                    .contextualName(method)
                    .lowCardinalityKeyValue("method", method)
                    .start();
            return new Observed(observation, headers.get("traceparent"));
        }

        @Override
        public void end(Throwable error) {
            if (error != null) {
                observation.error(error);
            }
            observation.lowCardinalityKeyValue("outcome", outcome(error));
            observation.stop();
        }
    }

    private record Timed(MeterRegistry registry, String method, Timer.Sample sample) implements ObservedCall {
        static CallObserver observer(BeanFactory beans) {
            var registry = beans.getBeanProvider(MeterRegistry.class).getIfUnique();
            return registry == null ? null : method -> new Timed(registry, method, Timer.start(registry));
        }

        @Override
        public String traceparent() {
            return null;
        }

        @Override
        public void end(Throwable error) {
            // The timer of an observation has the same tags.
            String type = error == null ? "none" : error.getClass().getSimpleName();
            sample.stop(registry.timer(NAME, "method", method, "outcome", outcome(error), "error", type));
        }
    }

    private static final class Unobserved implements ObservedCall {
        @Override
        public String traceparent() {
            return null;
        }

        @Override
        public void end(Throwable error) {}
    }
}
