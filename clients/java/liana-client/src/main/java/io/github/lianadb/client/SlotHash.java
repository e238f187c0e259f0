package io.github.lianadb.client;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;

/** The hash function of one vertex type. See "Slots" in clients/README.md. */
record SlotHash(long seed, boolean stringIds) {
    private static final int SLOT_BITS = 12;
    static final int LAST_SLOT = (1 << SLOT_BITS) - 1;
    /** This is the result for an ID that the server will reject. */
    static final int NO_SLOT = -1;
    private static final ThreadLocal<MessageDigest> SHA_256 = ThreadLocal.withInitial(SlotHash::newDigest);

    /** Returns the slot of the vertex with the given ID, or NO_SLOT. */
    int slot(String id) {
        return stringIds ? slotOfString(id) : slotOfInteger(id);
    }

    private int slotOfString(String id) {
        MessageDigest digest = SHA_256.get();
        digest.update((byte) (seed >>> Byte.SIZE));
        digest.update((byte) seed);
        byte[] hash = digest.digest(id.getBytes(StandardCharsets.UTF_8));
        return ByteBuffer.wrap(hash).getInt() >>> (Integer.SIZE - SLOT_BITS);
    }

    private int slotOfInteger(String id) {
        long x;
        try {
            x = Long.parseUnsignedLong(id) + seed;
        } catch (NumberFormatException e) {
            return NO_SLOT;
        }
        x = (x ^ x >>> 30) * 0xbf58476d1ce4e5b9L;
        x = (x ^ x >>> 27) * 0x94d049bb133111ebL;
        return (int) (x >>> (Long.SIZE - SLOT_BITS));
    }

    private static MessageDigest newDigest() {
        try {
            return MessageDigest.getInstance("SHA-256");
        } catch (NoSuchAlgorithmException e) {
            throw new AssertionError("every Java platform has SHA-256", e);
        }
    }
}
