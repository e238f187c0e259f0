package target

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"
)

// SlowNetwork delays the traffic between the nodes of a Cluster, but not that of clients.
//
// A node listens on the address that it tells the others. Each node therefore runs in a mount namespace
// with its own /etc/hosts, in which the names of the other nodes lead to a proxy. This needs unshare(1),
// and either root or unprivileged user namespaces.
type SlowNetwork struct {
	oneWay    atomic.Int64 // nanoseconds
	listeners []net.Listener
}

const (
	nodeIP  = "127.0.0.1"
	proxyIP = "127.0.0.2"
)

// SetRoundTrip sets the delay that the network adds to a round trip. It is initially zero.
func (n *SlowNetwork) SetRoundTrip(d time.Duration) { n.oneWay.Store(int64(d / 2)) }

// Close stops accepting connections. The open ones end with their nodes.
func (n *SlowNetwork) Close() {
	for _, l := range n.listeners {
		_ = l.Close()
	}
}

// addNode starts the proxy of a node. It returns the node's peer address and the command that must run lianad.
func (n *SlowNetwork) addNode(dir string, index, nodes, port int) (peer string, launcher []string, _ error) {
	var hosts []byte
	for i := range nodes {
		ip := proxyIP
		if i == index {
			ip = nodeIP
		}
		hosts = fmt.Appendf(hosts, "%s node%d\n", ip, i)
	}
	path := filepath.Join(dir, fmt.Sprintf("hosts-%d", index))
	if err := os.WriteFile(path, hosts, 0o644); err != nil {
		return "", nil, err
	}
	listener, err := net.Listen("tcp", fmt.Sprintf("%s:%d", proxyIP, port))
	if err != nil {
		return "", nil, err
	}
	n.listeners = append(n.listeners, listener)
	go n.accept(listener, fmt.Sprintf("%s:%d", nodeIP, port))

	// Without --insecure, lianad requires TLS for a host name, even if that name has a loopback address.
	const script = `mount --bind "$0" /etc/hosts && exec "$@" --insecure`
	launcher = []string{"unshare", "--map-root-user", "--mount", "sh", "-c", script, path}
	return fmt.Sprintf("node%d:%d", index, port), launcher, nil
}

func (n *SlowNetwork) accept(listener net.Listener, nodeAddr string) {
	for {
		caller, err := listener.Accept()
		if err != nil {
			return
		}
		node, err := net.Dial("tcp", nodeAddr)
		if err != nil { // The node has not started yet, and the caller will try again.
			_ = caller.Close()
			continue
		}
		go n.relay(node, caller)
		go n.relay(caller, node)
	}
}

// relay copies src to dst, and then closes dst. It keeps reading while earlier data waits, so the delay
// does not limit the bandwidth.
func (n *SlowNetwork) relay(dst, src net.Conn) {
	type packet struct {
		data []byte
		due  time.Time
	}

	packets := make(chan packet, 1024)
	defer close(packets)
	go func() {
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = dst.Write(p.data) // If dst has failed, the opposite relay closes src.
		}
		_ = dst.Close()
	}()

	buf := make([]byte, 32<<10)
	for {
		size, err := src.Read(buf)
		if err != nil {
			return
		}
		packets <- packet{bytes.Clone(buf[:size]), time.Now().Add(time.Duration(n.oneWay.Load()))}
	}
}
