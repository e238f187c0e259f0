package io.github.lianadb.client;

/** One write of {@link Liana#incrByBatch}. It accepts a quota, bounds and an expiry as options. */
public final class Increment {
    final io.github.lianadb.liana.v1.Increment proto;

    private Increment(io.github.lianadb.liana.v1.Increment proto) {
        this.proto = proto;
    }

    public static Increment of(Counter counter, long delta, WriteOption... options) {
        var increment = io.github.lianadb.liana.v1.Increment.newBuilder().setCounter(counter.toProto()).setDelta(delta);
        return new Increment(WriteOption.apply(increment, options).build());
    }
}
