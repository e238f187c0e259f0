package io.github.lianadb.client;

import io.grpc.netty.shaded.io.netty.util.NetUtil;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** One configured address, and the nodes to which it resolves. Its mutable state belongs to the I/O thread. */
final class Endpoint {
    private static final Pattern ADDRESS = Pattern.compile("(?:\\[([0-9a-fA-F:.]+)]|([\\w.-]{1,253})):(\\d{1,5})");
    private static final String INSECURE =
            "refusing to send the API key in clear text to another machine; set tls or allowInsecureApiKey";

    final String address;
    final String host;
    final int port;
    final boolean literal;
    final List<Node> nodes = new ArrayList<>();
    boolean resolving;
    String error = "the name has not been resolved yet";
    private final boolean loopbackOnly;

    Endpoint(int index, String address, boolean loopbackOnly) {
        Matcher m = ADDRESS.matcher(address);
        port = m.matches() ? Integer.parseInt(m.group(3)) : 0;
        if (port < 1 || port > 65535) {
            // The error omits the address, because that may be a URL with a password.
            throw new IllegalArgumentException(
                    "addresses[" + index + "]: must have the form host:port, such as 127.0.0.1:7400");
        }
        this.address = address;
        this.loopbackOnly = loopbackOnly;
        host = m.group(1) != null ? m.group(1) : m.group(2);
        InetAddress ip = NetUtil.createInetAddressFromIpAddressString(host);
        literal = ip != null;
        if (loopbackOnly && !(literal ? ip.isLoopbackAddress() : host.equals("localhost"))) {
            throw new IllegalArgumentException(address + ": " + INSECURE);
        }
    }

    /** Returns the IP addresses. It may block. */
    List<InetAddress> resolve() throws UnknownHostException {
        var ips = Arrays.stream(InetAddress.getAllByName(host)).distinct().limit(Cluster.MAX_NODES).toList();
        if (loopbackOnly && !ips.stream().allMatch(InetAddress::isLoopbackAddress)) {
            throw new UnknownHostException(INSECURE);
        }
        return ips;
    }
}
