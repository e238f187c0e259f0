package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Config configures a connection to a cluster. Only Addrs is required.
type Config struct {
	// Addrs lists the gRPC addresses of the nodes as host:port. If it has one element, calls are
	// balanced over all IP addresses of that host.
	Addrs []string
	// TLS, if non-nil, enables TLS. An empty tls.Config trusts the system's certificate authorities.
	TLS *tls.Config
	// APIKey is sent with every call. It requires TLS unless all addresses are loopback addresses.
	APIKey string
	// AllowInsecureAPIKey allows sending APIKey in clear text to any address.
	AllowInsecureAPIKey bool
	// RetryTimeout is how long a call is retried if its context has no deadline. It does not
	// interrupt an attempt. The default is 30 seconds.
	RetryTimeout time.Duration
	// MaxWaitingCalls limits the pending calls once no call has been answered for a second. Further calls are
	// not sent, and fail with ErrUnavailable and the reason TOO_MANY_WAITING_CALLS. The default is 1,000.
	// There is no limit while the cluster answers.
	MaxWaitingCalls int
	// MaxStaleness is the default of [Client.WithMaxStaleness]. It does not apply to generated stubs.
	MaxStaleness time.Duration
	// Observer, if non-nil, sees the start and the end of each call. It keeps multiplexing and hedging on.
	Observer CallObserver
	// FailFast disables retries of connection failures until a call has reached a node. It lets
	// interactive programs report a wrong address immediately.
	FailFast bool
	// DisableRetries limits every call to one attempt. It also disables hedged reads.
	DisableRetries bool
	// DisableWriterIDs sends writes without the writer IDs with which the server detects retries. A write
	// is then not retried if it may already have been applied. WithRequestID still works.
	DisableWriterIDs bool
	// DisableMultiplexing sends every call as a plain unary gRPC call. By default, a client sends small
	// edge and counter calls on shared streams, which needs much less CPU. Set it if a proxy must see
	// each call.
	DisableMultiplexing bool
	// OnRetry, if non-nil, receives the cause of each retry. It runs in the goroutine that makes the
	// call or reads the stream.
	OnRetry func(error)
	// DialOptions holds additional gRPC options. For tracing, prefer Observer. Setting this disables
	// multiplexing, so that interceptors and stats handlers see every attempt.
	// Replacing the dialer here disables the detection of unresponsive nodes, so use Dial for that.
	DialOptions []grpc.DialOption
	// Dial, if non-nil, opens the connection to a node's resolved address. The default uses TCP. Setting Dial
	// disables the second connection of each multiplexed stream, so calls take a little more CPU time.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

func (c *Config) validate() error {
	if len(c.Addrs) == 0 {
		return errors.New("liana: Addrs must contain at least one host:port address")
	}
	if c.RetryTimeout < 0 {
		return fmt.Errorf("liana: RetryTimeout is %v, but must not be negative", c.RetryTimeout)
	}
	if c.MaxWaitingCalls < 0 {
		return fmt.Errorf("liana: MaxWaitingCalls is %d, but must not be negative", c.MaxWaitingCalls)
	}
	if err := checkMaxStaleness(c.MaxStaleness); err != nil {
		return err
	}
	if !isPrintable(c.APIKey) {
		return errors.New("liana: APIKey must be printable ASCII without spaces or line breaks")
	}

	for i, addr := range c.Addrs {
		host, port, err := net.SplitHostPort(addr)
		if err != nil || port == "" || strings.ContainsAny(addr, "/@, ") {
			// Omit the address from the error, because it may be a URL that contains a password.
			return fmt.Errorf("liana: Addrs[%d] must have the form host:port, such as 127.0.0.1:7400", i)
		}
		if c.loopbackOnly() && host != "" && host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return fmt.Errorf("liana: %s: %w", addr, ErrInsecureAPIKey)
		}
	}
	return nil
}

func checkMaxStaleness(d time.Duration) error {
	const limit = "0, or 1 second to 24 hours"
	if d != 0 && (d < time.Second || d > 24*time.Hour) {
		return invalidField("MaxStaleness", limit, fmt.Sprintf("must be %s, but is %v", limit, d))
	}
	return nil
}

// isPrintable reports whether s is printable ASCII without spaces.
func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// loopbackOnly reports whether connections must be restricted to loopback addresses because the API
// key is sent without TLS.
func (c *Config) loopbackOnly() bool {
	return c.APIKey != "" && c.TLS == nil && !c.AllowInsecureAPIKey
}

// headers returns the gRPC headers of every call.
func (c *Config) headers() callHeaders {
	h := callHeaders{pb.PackedStringsHeader: "1"}
	if c.APIKey != "" {
		h["authorization"] = "Bearer " + c.APIKey
	}
	return h
}

// callHeaders implements credentials.PerRPCCredentials.
type callHeaders map[string]string

func (h callHeaders) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return h, nil
}

// RequireTransportSecurity returns false because the client enforces its own TLS requirement; see
// Config.loopbackOnly.
func (callHeaders) RequireTransportSecurity() bool { return false }
