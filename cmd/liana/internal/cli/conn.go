package cli

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/clients/go/client"
)

// Conn is a client.Conn that is created on first use, so that offline commands need no valid address
// or credentials. Its fields must not change after the first use. It is safe for concurrent use.
type Conn struct {
	Addr    string        // one or more host:port addresses, separated by commas
	Timeout time.Duration // deadline of each unary call, including its retries
	KeyFile string
	TLS     TLSOptions
	OnRetry func(error) // see client.Config

	once sync.Once
	conn *client.Conn
	err  error
}

// Invoke implements grpc.ClientConnInterface. It applies CheckUTF8 and Timeout to each call.
func (c *Conn) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	if err := c.connect(); err != nil {
		return err
	}
	if err := CheckUTF8(req.(proto.Message)); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return c.conn.Invoke(ctx, method, req, resp, opts...)
}

// NewStream implements grpc.ClientConnInterface. Streams have no deadline; see Watchdog.
func (c *Conn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if err := c.connect(); err != nil {
		return nil, err
	}
	return c.conn.NewStream(ctx, desc, method, opts...)
}

// Close closes the connection, if it was used. All calls must have returned.
func (c *Conn) Close() error {
	if c.conn == nil {
		return nil
	}
	return c.conn.Close()
}

func (c *Conn) connect() error {
	c.once.Do(func() { c.conn, c.err = c.dial() })
	return c.err
}

func (c *Conn) dial() (*client.Conn, error) {
	cfg := client.Config{
		FailFast:            true,
		AllowInsecureAPIKey: c.TLS.Insecure,
		OnRetry:             c.OnRetry,
	}
	for addr := range strings.SplitSeq(c.Addr, ",") {
		addr = strings.TrimSpace(addr)
		if _, port, err := net.SplitHostPort(addr); err != nil || port == "" || strings.ContainsAny(addr, "/ ") {
			return nil, Usagef("--addr: want host:port, such as %s, or several separated by commas; got %q",
				DefaultAddr, addr)
		}
		cfg.Addrs = append(cfg.Addrs, addr)
	}

	var err error
	if cfg.APIKey, err = c.Key(); err != nil {
		return nil, err
	}
	if cfg.TLS, err = c.TLS.Config(); err != nil {
		return nil, err
	}

	conn, err := client.Dial(cfg)
	if errors.Is(err, client.ErrInsecureAPIKey) {
		return nil, Usagef("--addr: refusing to send the API key to remote host %s without TLS; add --ca FILE, "+
			"--tls or --insecure", c.Addr)
	}
	if err != nil {
		return nil, Usagef("%v", err)
	}
	return conn, nil
}

// CheckUTF8 returns a usage error that names a field of req with invalid UTF-8, if there is one.
func CheckUTF8(req proto.Message) error {
	if field := client.InvalidUTF8Field(req); field != "" {
		return Usagef("%s: must be valid UTF-8", field)
	}
	return nil
}

// DefaultAddr is the gRPC address of a local server with the default configuration.
const DefaultAddr = "127.0.0.1:7400"
