package io.github.lianadb.client;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import io.grpc.netty.shaded.io.netty.buffer.Unpooled;
import io.grpc.netty.shaded.io.netty.channel.embedded.EmbeddedChannel;
import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.Random;
import org.jspecify.annotations.NullMarked;
import org.junit.jupiter.api.Test;

/** Compares the decoder of a link, whose bytes arrive in random pieces, with a model that has all of them at once. */
@NullMarked
class LinkTest {
    private static final byte[] GREETING = "LIANA LINK 1\r\n\r\n".getBytes(US_ASCII);
    private static final int MAX_FRAME_BYTES = 64 << 20;
    private static final String OPENED = "opened";
    private static final String FAILED = "failed";

    @Test
    void damagedInputGivesTheFramesBeforeTheDamageAndNoOthers() {
        var random = new Random(1);
        int failures = 0;
        int rounds = 20_000;
        for (int round = 0; round < rounds; round++) {
            byte[] input = randomInput(random);
            List<String> expected = model(input);
            assertEquals(expected, decode(input, random), () -> HexFormat.of().formatHex(input));
            failures += expected.contains(FAILED) ? 1 : 0;
        }
        assertTrue(failures > rounds / 10 && failures < rounds * 9 / 10, failures + " links have failed");
    }

    /** Returns a greeting and some frames. Up to two bytes are damaged, and the end may be missing. */
    private static byte[] randomInput(Random random) {
        var out = new ByteArrayOutputStream();
        out.writeBytes(GREETING);
        for (int frames = random.nextInt(8); frames > 0; frames--) {
            byte[] records = new byte[random.nextInt(40)];
            random.nextBytes(records);
            out.writeBytes(new byte[] {(byte) records.length, 0, 0, 0});
            out.writeBytes(records);
        }

        byte[] input = out.toByteArray();
        for (int changes = random.nextInt(3); changes > 0; changes--) {
            input[random.nextInt(input.length)] = (byte) random.nextInt(-2, 8);
        }
        return random.nextInt(4) == 0 ? Arrays.copyOf(input, random.nextInt(input.length)) : input;
    }

    /** Reports whether the listener throws for a frame, as a {@link Mux} does for a malformed record. */
    private static boolean isMalformed(byte[] records) {
        return records.length > 0 && records[0] % 16 == 0;
    }

    /** Returns the events that the input must cause. */
    private static List<String> model(byte[] input) {
        if (input.length < GREETING.length) {
            return List.of();
        }
        if (!Arrays.equals(Arrays.copyOf(input, GREETING.length), GREETING)) {
            return List.of(FAILED);
        }

        var events = new ArrayList<>(List.of(OPENED));
        ByteBuffer rest = ByteBuffer.wrap(input).order(ByteOrder.LITTLE_ENDIAN).position(GREETING.length);
        while (rest.remaining() >= Integer.BYTES) {
            long size = Integer.toUnsignedLong(rest.getInt());
            if (size > MAX_FRAME_BYTES) {
                events.add(FAILED);
                break;
            }
            if (size > rest.remaining()) {
                break;
            }

            byte[] records = new byte[(int) size];
            rest.get(records);
            events.add(HexFormat.of().formatHex(records));
            if (isMalformed(records)) {
                events.add(FAILED);
                break;
            }
        }
        return events;
    }

    /** Returns the events that the input causes in a link. */
    private static List<String> decode(byte[] input, Random random) {
        var events = new ArrayList<String>();
        var channel = new EmbeddedChannel();
        channel.pipeline().addLast(new Link(channel, channel.eventLoop(), ByteString.EMPTY, new Recorder(events)));

        for (int at = 0; at < input.length && channel.isOpen(); ) {
            int size = 1 + random.nextInt(random.nextBoolean() ? 1 : input.length - at);
            channel.writeInbound(Unpooled.copiedBuffer(input, at, size));
            at += size;
        }

        if (!channel.isOpen()) {
            events.add(FAILED);
        }
        channel.finishAndReleaseAll();
        return events;
    }

    private record Recorder(List<String> events) implements Link.Listener {
        @Override
        public void onLinkOpen() {
            events.add(OPENED);
        }

        @Override
        public void onRecords(ByteString records) {
            events.add(HexFormat.of().formatHex(records.toByteArray()));
            if (isMalformed(records.toByteArray())) {
                throw new IllegalStateException("a record is malformed");
            }
        }

        @Override
        public void onLinkClose(String cause) {
            events.add(cause);
        }
    }
}
