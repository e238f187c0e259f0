package commands

import (
	"cmp"
	"context"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// Conn is a gRPC connection that is created on first use, so that offline commands need no valid
// address or credentials. Its fields must not change after that. It is safe for concurrent use.
type Conn struct {
	Addr    string
	Timeout time.Duration // deadline of each unary call
	KeyFile string
	TLS     TLSOptions

	once sync.Once
	conn *grpc.ClientConn
	err  error
}

// Invoke implements grpc.ClientConnInterface. It applies CheckUTF8 and Timeout to each call.
func (c *Conn) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	if err := cmp.Or(c.connect(), CheckUTF8(req.(proto.Message))); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return c.conn.Invoke(ctx, method, req, resp, opts...)
}

// NewStream implements grpc.ClientConnInterface. Streams have no deadline; see Watchdog.
func (c *Conn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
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

func (c *Conn) dial() (*grpc.ClientConn, error) {
	if _, port, err := net.SplitHostPort(c.Addr); err != nil || port == "" {
		return nil, Usagef("--addr: want host:port, such as %s, got %q", DefaultAddr, c.Addr)
	}
	key, err := c.loadKey()
	if err != nil {
		return nil, err
	}
	transport, err := c.TLS.credentials(c.Addr, key)
	if err != nil {
		return nil, err
	}
	conn, err := grpc.NewClient("passthrough:///"+c.Addr,
		grpc.WithTransportCredentials(transport), grpc.WithNoProxy(), grpc.WithPerRPCCredentials(key))
	if err != nil {
		return nil, Usagef("--addr: %v", err)
	}
	return conn, nil
}

// CheckUTF8 returns a usage error that names a field of req with invalid UTF-8, if there is one.
// gRPC would reject the request without naming the field.
func CheckUTF8(req proto.Message) error {
	if field := invalidUTF8Field(req.ProtoReflect()); field != "" {
		return Usagef("%s: must be valid UTF-8", field)
	}
	return nil
}
