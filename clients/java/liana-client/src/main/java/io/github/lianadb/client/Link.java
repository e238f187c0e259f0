package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.UnsafeByteOperations;
import io.grpc.netty.shaded.io.netty.buffer.ByteBuf;
import io.grpc.netty.shaded.io.netty.buffer.Unpooled;
import io.grpc.netty.shaded.io.netty.channel.Channel;
import io.grpc.netty.shaded.io.netty.channel.ChannelHandlerContext;
import io.grpc.netty.shaded.io.netty.channel.EventLoop;
import io.grpc.netty.shaded.io.netty.handler.codec.ByteToMessageDecoder;
import io.grpc.netty.shaded.io.netty.handler.ssl.SslHandler;
import java.net.InetSocketAddress;
import java.net.ProtocolException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.NullMarked;
import org.jspecify.annotations.Nullable;

/**
 * A second connection that carries the records of one {@link Mux}, and spares them the work of gRPC. The Go package
 * proto/callmux documents its format. Its state belongs to the I/O thread.
 */
@NullMarked
final class Link extends ByteToMessageDecoder {
    static final int TICKET_BYTES = 16;
    private static final ByteString GREETING = ByteString.copyFrom("LIANA LINK 1\r\n\r\n", StandardCharsets.US_ASCII);
    private static final int OPEN_SECONDS = 2;
    /** A link is dead if nothing arrives on it for this long after a heartbeat on its stream. */
    private static final int HEARTBEAT_SECONDS = 2;
    /** This limit exceeds the size of any response. */
    private static final int MAX_FRAME_BYTES = 64 << 20;

    /** Receives the events of a link. None is reported before {@link #connect} has returned. */
    interface Listener {
        /** The server has accepted the link. */
        void onLinkOpen();

        /** A frame has arrived. If this method throws, the link closes. */
        void onRecords(ByteString records);

        /** The link has closed, or could not be opened. This is the last event. */
        void onLinkClose(String cause);
    }

    private final Channel channel;
    private final EventLoop loop;
    private final ByteString ticket;
    private final Listener listener;
    private boolean open;
    private long reads;
    private long readsAtHeartbeat;
    private String cause = "the connection for its frames has ended";

    Link(Channel channel, EventLoop loop, ByteString ticket, Listener listener) {
        this.channel = channel;
        this.loop = loop;
        this.ticket = ticket;
        this.listener = listener;
    }

    /** Starts to open the link. The TLS handler is null if the client uses none. */
    @SuppressWarnings("FutureReturnValueIgnored") // Each failure closes the channel, which the listener hears of.
    void connect(InetSocketAddress address, @Nullable SslHandler tls) {
        if (tls != null) {
            tls.setCloseNotifyFlushTimeoutMillis(1); // Closing must not wait for a paused node.
            channel.pipeline().addLast(tls);
        }
        channel.pipeline().addLast(this);

        loop.register(channel);
        channel.closeFuture().addListener(_ -> loop.execute(() -> listener.onLinkClose(cause)));
        channel.connect(address).addListener(connected -> {
            if (connected.isSuccess()) {
                write(Unpooled.wrappedBuffer(GREETING.concat(ticket).toByteArray()));
            } else {
                close();
            }
        });

        loop.schedule(() -> {
            if (!open) {
                close();
            }
        }, OPEN_SECONDS, TimeUnit.SECONDS);
    }

    /** Reports whether the server has accepted the link. That stays true after the link has closed. */
    boolean wasOpened() {
        return open;
    }

    /** Reports whether the server keeps up with the frames. */
    boolean isWritable() {
        return channel.isWritable();
    }

    /** Sends the first bytes of an array as one frame. */
    void send(byte[] records, int size) {
        write(channel.alloc().ioBuffer(Integer.BYTES + size).writeIntLE(size).writeBytes(records, 0, size));
    }

    @SuppressWarnings("FutureReturnValueIgnored") // This promise passes a failure to exceptionCaught.
    private void write(ByteBuf bytes) {
        channel.writeAndFlush(bytes, channel.voidPromise());
    }

    @SuppressWarnings("FutureReturnValueIgnored") // The listener hears of the result.
    void close() {
        channel.close();
    }

    /** Closes the link after a delay, unless it has ended by then. */
    @SuppressWarnings("FutureReturnValueIgnored") // Closing twice is harmless, so the task is never canceled.
    void closeAfter(int seconds) {
        loop.schedule(this::close, seconds, TimeUnit.SECONDS);
    }

    /** Closes the link unless the server's heartbeat, which has arrived on the stream, also arrives here. */
    @SuppressWarnings("FutureReturnValueIgnored") // The check is never canceled.
    void expectHeartbeat() {
        long before = readsAtHeartbeat;
        readsAtHeartbeat = reads;
        loop.schedule(() -> {
            if (reads == before) {
                cause = "the connection for its frames is silent";
                close();
            }
        }, HEARTBEAT_SECONDS, TimeUnit.SECONDS);
    }

    @Override
    protected void decode(ChannelHandlerContext context, ByteBuf in, List<Object> out) throws ProtocolException {
        if (!channel.isOpen()) {
            return; // Netty offers the remaining bytes again after a failure has closed the channel.
        }

        reads++;
        if (open) {
            readFrame(in);
        } else if (in.readableBytes() >= GREETING.size()) {
            if (!take(in, GREETING.size()).equals(GREETING)) {
                throw new ProtocolException("the port does not accept links");
            }
            open = true;
            listener.onLinkOpen();
        }
    }

    private void readFrame(ByteBuf in) throws ProtocolException {
        if (in.readableBytes() < Integer.BYTES) {
            return;
        }

        long size = in.getUnsignedIntLE(in.readerIndex());
        if (size > MAX_FRAME_BYTES) {
            throw new ProtocolException("a frame has " + size + " bytes");
        }
        if (in.readableBytes() - Integer.BYTES >= size) {
            listener.onRecords(take(in.skipBytes(Integer.BYTES), (int) size));
        }
    }

    /** Copies bytes out of Netty's buffer, because responses keep the memory of their frame. */
    private static ByteString take(ByteBuf in, int size) {
        byte[] bytes = new byte[size];
        in.readBytes(bytes);
        return UnsafeByteOperations.unsafeWrap(bytes);
    }

    @Override
    public void exceptionCaught(ChannelHandlerContext context, Throwable error) {
        cause = "the connection for its frames has failed: " + error;
        close();
    }
}
