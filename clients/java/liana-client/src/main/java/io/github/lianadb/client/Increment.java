package io.github.lianadb.client;

/** One write of {@link Liana#batchIncrBy}. */
public final class Increment {
    final io.github.lianadb.liana.v1.Increment proto;

    private Increment(io.github.lianadb.liana.v1.Increment proto) {
        this.proto = proto;
    }

    public static Increment of(Counter counter, long delta, WriteOption.ForIncrement... options) {
        var increment = io.github.lianadb.liana.v1.Increment.newBuilder().setCounter(counter.toProto()).setDelta(delta);
        return new Increment(FieldOption.apply(increment, options).build());
    }
}
