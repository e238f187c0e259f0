package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net"

	"github.com/lianadb/liana/proto/callmux"
	"github.com/lianadb/liana/proto/rawio"
)

var errNoSocket = errors.New("the node has no connection")

// dialLink opens a second connection to the node with the given address; see callmux.ClientConfig.DialLink.
func (ch *channel) dialLink(ctx context.Context, cfg *Config, addr string) (net.Conn, error) {
	first := ch.socketOf(addr)
	if first == nil {
		return nil, errNoSocket
	}

	// The name of a node may resolve to several machines.
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", first.RemoteAddr().String())
	if err != nil {
		return nil, err
	}
	if err := conn.(*net.TCPConn).SetWriteBuffer(2 * callmux.LinkWriteBytes); err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	link := &linkConn{Conn: rawio.Wrap(conn), tcp: conn, first: first}
	if cfg.TLS == nil {
		return link, nil
	}

	secured := tls.Client(link.Conn, linkTLS(cfg, addr))
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	link.Conn = secured
	return link, nil
}

// linkTLS returns the settings with which gRPC would connect to a node.
func linkTLS(cfg *Config, addr string) *tls.Config {
	config := cfg.TLS.Clone()
	config.NextProtos = []string{"h2"} // The port accepts nothing else.

	if len(cfg.Addrs) == 1 {
		addr = cfg.Addrs[0] // The nodes are the IP addresses of this name.
	}
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(addr)
	}
	return config
}

// socketOf returns the newest socket of an address, or nil.
func (ch *channel) socketOf(addr string) *socket {
	for _, s := range ch.monitored() {
		if s.dialed == addr {
			return s
		}
	}
	return nil
}

// A linkConn carries the calls of a stream in place of the node's first socket. The monitor closes only that socket,
// which ends the stream and thus the link.
type linkConn struct {
	net.Conn
	tcp   net.Conn
	first *socket
}

// Read tells the monitor that the node responds.
func (c *linkConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.first.received.Store(true)
	}
	return n, err
}

// Close skips the alert of TLS, which would wait for a paused node.
func (c *linkConn) Close() error { return c.tcp.Close() }
