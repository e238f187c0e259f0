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
	// FailFast disables retries of connection failures until a call has reached a node. It lets
	// interactive programs report a wrong address immediately.
	FailFast bool
	// DisableRetries limits every call to one attempt.
	DisableRetries bool
	// DisableRequestIDs saves the server from storing a request ID per write, which suits bulk
	// loads. A retried edge write may then report that it changed nothing, and toggles and
	// increments are not retried after an unknown outcome.
	DisableRequestIDs bool
	// OnRetry, if non-nil, receives the cause of each retry. It runs in the goroutine that makes the
	// call or reads the stream.
	OnRetry func(error)
	// DialOptions holds additional gRPC options, for example for tracing. Interceptors see every
	// attempt. Replacing the dialer disables the detection of unresponsive nodes.
	DialOptions []grpc.DialOption
}

func (c *Config) validate() error {
	if len(c.Addrs) == 0 {
		return errors.New("liana: Addrs must contain at least one host:port address")
	}
	if c.RetryTimeout < 0 {
		return fmt.Errorf("liana: RetryTimeout is %v, but must not be negative", c.RetryTimeout)
	}
	if strings.ContainsFunc(c.APIKey, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("liana: APIKey must be printable ASCII without spaces or line breaks")
	}
	for i, addr := range c.Addrs {
		host, port, err := net.SplitHostPort(addr)
		if err != nil || port == "" || strings.ContainsAny(addr, "/@, ") {
			// The address is not quoted, because a URL may contain a password.
			return fmt.Errorf("liana: Addrs[%d] must have the form host:port, such as 127.0.0.1:7400", i)
		}
		if c.loopbackOnly() && host != "" && host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return fmt.Errorf("liana: %s: %w", addr, ErrInsecureAPIKey)
		}
	}
	return nil
}

// loopbackOnly reports whether a connection to another machine would expose the API key.
func (c *Config) loopbackOnly() bool {
	return c.APIKey != "" && c.TLS == nil && !c.AllowInsecureAPIKey
}

// apiKey implements credentials.PerRPCCredentials.
type apiKey string

func (k apiKey) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(k)}, nil
}

// RequireTransportSecurity returns false because Config.loopbackOnly decides that.
func (apiKey) RequireTransportSecurity() bool { return false }
