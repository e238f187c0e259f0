package server

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/resp"
	"github.com/lianadb/liana/server/internal/tracing"
)

// Config holds the addresses, security settings and limits of a Server. Its field comments appear in
// docs/reference/settings.md.
type Config struct {
	// GRPCAddr is the listen address of the gRPC API, as `host:port`. In any listen address, port 0 picks a free
	// port. The environment variable `LIANA_LISTEN_HOST` replaces the default host of this address, `http_addr` and
	// `resp_addr`. The container image sets it to `0.0.0.0`.
	GRPCAddr string `yaml:"grpc_addr"`
	// HTTPAddr is the listen address of the JSON API, the console, health checks, metrics and profiles.
	HTTPAddr string `yaml:"http_addr"`
	// RESPAddr is the listen address of the Redis protocol.
	RESPAddr string `yaml:"resp_addr"`
	// PeerAddr is the address at which other nodes reach this one. A host name in it identifies the node, so all
	// nodes can have the same `cluster.join`. If it is empty, a standalone node opens no peer port, and any other
	// node uses `127.0.0.1:7403`. With API keys, the port needs `cluster.tls` or `insecure`.
	PeerAddr string `yaml:"peer_addr"`
	// TLS secures the gRPC, HTTP and Redis-protocol ports. The files have the PEM format, and are reloaded when
	// they change. See docs/security.md.
	TLS TLSConfig `yaml:"tls"`
	// Insecure allows non-loopback addresses without TLS. It also gives remote clients full access
	// until the first API key is created, and opens the peer port without `cluster.tls` although there are keys.
	Insecure bool `yaml:"insecure"`
	// HTTP controls the access of browsers to the HTTP port.
	HTTP HTTPConfig `yaml:"http"`
	// Auth supplies API keys from files. See docs/security.md for the keys that the cluster stores.
	Auth AuthConfig `yaml:"auth"`
	// AuditFile is a file that receives one line of JSON per audited call. If it is not set, the records go to the
	// node's log.
	AuditFile string `yaml:"audit_file"`
	// StopTimeout limits a graceful shutdown, from the signal until the process exits. In-flight requests must
	// finish within 80% of this time.
	StopTimeout time.Duration `yaml:"stop_timeout"`
	// SlowCallThreshold is the duration above which a request is logged, with the name of its API key and the
	// duration of each step, but without IDs or properties. 0 disables this.
	SlowCallThreshold time.Duration `yaml:"slow_call_threshold"`
	// ProfileContention makes the process sample waits for locks and channels, to show what limits a node with many
	// cores. Without it, the profiles `/debug/pprof/mutex` and `/debug/pprof/block` are empty. It samples one in
	// 100 waits for a lock, so it needs sustained load. Read a profile with `go tool pprof`, which needs the
	// `admin` role if the cluster has API keys.
	ProfileContention bool `yaml:"profile_contention"`

	// Tracing sends traces to an OpenTelemetry collector. gRPC and JSON calls continue the trace in their
	// `traceparent` header.
	Tracing tracing.Config `yaml:"tracing"`
	// Limits bounds the resources that clients can use. No API key can use up a limit on connections, calls, bytes
	// in flight or streams, because each node divides it by these rules:
	//
	//   - An eighth is reserved for operators. The reserve serves `admin` and `backup` keys when they ask for
	//     status, or run a check, export, backup, restore or cluster command. Their other reads, writes and watches
	//     count as those of an application, so the reserve also works in a cluster without keys. A limit below 8
	//     has no reserve.
	//   - A key leaves room for other keys. An application must leave an eighth as much free as it holds, and an
	//     operator half as much. One key can open 200 of 256 streams, a second 22 more, and operators the rest.
	//   - Writes leave room for reads. They must leave a quarter as much free as their key holds.
	//
	// A single application key can thus use 7/9 of a limit, or 7/10 for writes. Size the settings accordingly. The
	// error `OVERLOADED`, the health condition `limit_exhausted` and the metric `liana_limit_held` name the keys
	// that hold a limit.
	//
	// When a port reaches its connection limit, the node closes an unauthenticated connection to make room for a
	// new one. If there is none to close, it rejects the new connection. If `ulimit -n` is low, the node lowers the
	// connection limits to leave file descriptors for storage.
	Limits Limits `yaml:"limits"`
	// RESP limits the Redis-protocol port. API keys share its connections and buffers by the rules of the section
	// `limits`. In metrics, these limits are called `resp_connections` and `resp_buffer_bytes`.
	RESP resp.Config `yaml:"resp"`
	// Disk configures how much disk space the node keeps free.
	Disk DiskConfig `yaml:"disk"`
}

// AuthConfig configures authentication.
type AuthConfig struct {
	// AdminKeyFile is a file with an emergency admin API key of at least 32 characters, which is valid on this
	// node.
	AdminKeyFile string `yaml:"admin_key_file"`
	// InitialKeysFile is a file with the hashed API keys of a new cluster, which `liana deploy` writes. Its admin
	// keys authorize `liana cluster init` and `liana restore`. An existing cluster keeps its keys.
	InitialKeysFile string `yaml:"initial_keys_file"`
}

func (c Config) newAuthenticator() (*auth.Authenticator, error) {
	a := auth.NewAuthenticator(c.Insecure)
	if c.Auth.AdminKeyFile == "" {
		return a, nil
	}
	text, err := os.ReadFile(c.Auth.AdminKeyFile)
	secret := strings.TrimSpace(string(text))
	if err == nil && (len(secret) < auth.MinAdminSecretLen || strings.ContainsAny(secret, " \t\r\n")) {
		err = fmt.Errorf("%s must contain a single secret of at least %d characters",
			c.Auth.AdminKeyFile, auth.MinAdminSecretLen)
	}
	if err != nil {
		return nil, fmt.Errorf("auth.admin_key_file: %w", err)
	}
	a.SetAdminSecret(secret)
	return a, nil
}

// TLSConfig holds the paths of PEM files.
type TLSConfig struct {
	// Cert is the server's certificate. If it is set, clients must use TLS.
	Cert string `yaml:"cert"`
	// Key is the private key of the server's certificate.
	Key string `yaml:"key"`
	// ClientCA is the certificate of an authority. If it is set, clients must present a certificate that this
	// authority has signed.
	ClientCA string `yaml:"client_ca"`
}

func (t TLSConfig) validate() error {
	halfPair := (t.Cert == "") != (t.Key == "")
	caWithoutCert := t.ClientCA != "" && t.Cert == ""
	if halfPair || caWithoutCert {
		return errors.New("tls: cert and key must be set together, and client_ca requires both")
	}
	return nil
}

// load returns certificates that reload when their files change, or nil if TLS is disabled.
func (t TLSConfig) load(log *slog.Logger) (*auth.Certificates, error) {
	if t.Cert == "" {
		return nil, nil
	}
	certs, err := auth.LoadCertificates(auth.TLSFiles{Cert: t.Cert, Key: t.Key, CA: t.ClientCA}, "", log)
	if err != nil {
		return nil, fmt.Errorf("tls: %w", err)
	}
	return certs, nil
}

// Limits bounds the resources that clients can use.
type Limits struct {
	// MaxMessageBytes is the maximum size of a request.
	MaxMessageBytes int `yaml:"max_message_bytes"`
	// MaxConnections limits the open connections on each of the gRPC and HTTP ports. A connection counts for the
	// first API key that it sends. The same limit applies to the streams that carry multiplexed calls, and to gRPC
	// health and reflection streams. In metrics, these limits are called `grpc_connections`, `http_connections`,
	// `multiplexed_streams` and `health_streams`.
	MaxConnections int `yaml:"max_connections"`
	// MaxConnectionAge is the age at which gRPC and HTTP clients are asked to reconnect, so that a load balancer
	// can move them to nodes that were added later. Running calls and streams are not interrupted. It must be at
	// least `100ms`, or 0 for no limit.
	MaxConnectionAge time.Duration `yaml:"max_connection_age"`
	// MaxConnectionCalls limits the concurrent calls on one connection. Calls beyond the limit wait
	// on the client side.
	MaxConnectionCalls uint32 `yaml:"-"`
	// MaxCalls limits the unary gRPC, multiplexed and JSON calls in flight. Further calls get the retryable error
	// `OVERLOADED`. The same limit applies to the reads that the node serves for other nodes, which are not divided
	// among API keys. In metrics, these limits are called `calls` and `forwarded_reads`.
	MaxCalls int `yaml:"max_calls"`
	// MaxCallBytes limits the total size of the requests in flight that are larger than 1 KiB. A request counts with
	// its encoded size, or with a third of its decoded size if that is more. The default is at most a sixteenth of
	// `memory`. The same limit applies to JSON bodies, and to all other bytes that gRPC connections buffer. In
	// metrics, these limits are called `request_bytes`, `http_body_bytes` and `grpc_buffer_bytes`.
	MaxCallBytes int `yaml:"max_call_bytes"`
	// MaxStreams limits the open watches, traversals and streams of operators. A stalled stream can hold 4 MB until
	// it times out. In metrics, this limit is called `streams`.
	MaxStreams int `yaml:"max_streams"`
	// RequestTimeout is the default and maximum timeout of a unary call or of one message in a stream.
	RequestTimeout time.Duration `yaml:"request_timeout"`
}

// HTTPConfig controls browser access to the HTTP port.
type HTTPConfig struct {
	// CORSOrigins lists the other web origins that may call the JSON API, such as `https://app.example.com`. The
	// value `*` allows all origins.
	CORSOrigins string `yaml:"cors_origins"`
	// Hosts lists the names that are accepted in the Host header, in addition to `localhost`, IP addresses and the
	// host of `http_addr`. Except on loopback, names without a dot and names in `.internal` are accepted too. With TLS,
	// and for health checks and metrics, any name is accepted.
	Hosts string `yaml:"hosts"`
}

// SplitList returns the entries of a setting that separates them with commas or spaces.
func SplitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

func (h HTTPConfig) validate() error {
	var errs []error
	for _, o := range SplitList(h.CORSOrigins) {
		u, err := url.Parse(o)
		if o != "*" && (err != nil || u.Host == "" || o != u.Scheme+"://"+u.Host) {
			errs = append(errs, fmt.Errorf(
				"http.cors_origins: invalid origin %q; use * or a URL without a path, such as https://app.example.com",
				o))
		}
	}
	for _, n := range SplitList(h.Hosts) {
		if strings.ContainsAny(n, ":/") {
			errs = append(errs, fmt.Errorf("http.hosts: invalid host name %q; omit the scheme and port", n))
		}
	}
	return errors.Join(errs...)
}

// DiskConfig configures how much disk space the node keeps free.
type DiskConfig struct {
	// ReserveBytes is the free space below which the node reclaims space, gives up its leaderships and rejects
	// writes with `DISK_FULL`. Deletes are accepted until the free space falls below half of this value. Compaction
	// needs temporary space, so raise it on large nodes, for example to 5% of the disk. 0 disables the check.
	ReserveBytes uint64 `yaml:"reserve_bytes"`
}

// Defaults returns a configuration that listens on loopback ports 7400 to 7402.
func Defaults() Config {
	return Config{
		GRPCAddr:          "127.0.0.1:7400",
		HTTPAddr:          "127.0.0.1:7401",
		RESPAddr:          "127.0.0.1:7402",
		StopTimeout:       10 * time.Second,
		SlowCallThreshold: 500 * time.Millisecond,
		Limits: Limits{
			MaxMessageBytes:    4 << 20, // gRPC's default
			MaxConnections:     10_000,
			MaxConnectionAge:   2 * time.Minute,
			MaxConnectionCalls: 1024,
			MaxCalls:           8192,
			MaxCallBytes:       64 << 20, // 16 messages of the maximum size
			MaxStreams:         256,
			RequestTimeout:     30 * time.Second,
		},
		RESP: resp.Defaults(),
		Disk: DiskConfig{ReserveBytes: 512 << 20},
	}
}

// Validate returns an error that lists every invalid field by its YAML name.
func (c Config) Validate() error {
	return errors.Join(c.validateAddrs(), c.validateRanges(), c.Tracing.Validate(), c.TLS.validate(),
		c.HTTP.validate(), c.RESP.Validate())
}

func (c Config) validateAddrs() error {
	var errs []error
	taken := map[string]string{}
	for _, a := range []struct{ field, addr string }{
		{"grpc_addr", c.GRPCAddr}, {"http_addr", c.HTTPAddr},
		{"resp_addr", c.RESPAddr}, {"peer_addr", c.PeerAddr},
	} {
		host, port, err := splitAddr(a.addr)
		switch {
		case a.field == "peer_addr" && a.addr == "":
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %q is not host:port, such as 127.0.0.1:7400: %w", a.field, a.addr, err))
		case a.field != "peer_addr" && !c.Insecure && c.TLS.Cert == "" && !auth.IsLoopback(host):
			errs = append(errs,
				fmt.Errorf("%s: %s can be reached from other machines; "+
					"configure a TLS certificate (see docs/security.md),"+
					` or add --insecure on a trusted network, as in "start --insecure"`, a.field, a.addr))
		case port != 0 && taken[a.addr] != "":
			errs = append(errs, fmt.Errorf("%s: %s is already used by %s", a.field, a.addr, taken[a.addr]))
		}
		taken[a.addr] = a.field
	}

	return errors.Join(errs...)
}

func splitAddr(addr string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		if addrErr, ok := errors.AsType[*net.AddrError](err); ok {
			return "", 0, errors.New(addrErr.Err)
		}
		return "", 0, err
	}
	port, err = strconv.Atoi(text)
	if err != nil || port < 0 || port > 65535 {
		return "", 0, fmt.Errorf("invalid port %q (allowed: 0 to 65535)", text)
	}
	return host, port, nil
}

// IsLoopback reports whether addr is reachable only from this machine.
func IsLoopback(addr string) bool {
	host, _, err := splitAddr(addr)
	return err != nil || auth.IsLoopback(host) // A malformed address is left for Config.Validate to report.
}

// These constants bound configuration values. minMessageBytes is large enough for one edge with
// properties of the maximum size.
const (
	minMessageBytes  = 64 << 10
	maxMessageBytes  = 64 << 20
	maxStopTimeout   = 10 * time.Minute
	minConnectionAge = 100 * time.Millisecond
)

func (c Config) validateRanges() error {
	l := c.Limits
	var callBytesErr error
	if l.MaxCallBytes < l.MaxMessageBytes {
		callBytesErr = fmt.Errorf(
			"limits.max_call_bytes: %d is less than limits.max_message_bytes (allowed: %d or more)",
			l.MaxCallBytes, l.MaxMessageBytes)
	}

	var ageErr error
	if l.MaxConnectionAge != 0 && l.MaxConnectionAge < minConnectionAge {
		ageErr = fmt.Errorf("limits.max_connection_age: %v is out of range (allowed: %v or more, or 0 for no limit)",
			l.MaxConnectionAge, minConnectionAge)
	}

	return errors.Join(
		checkRange("stop_timeout", c.StopTimeout, 100*time.Millisecond, maxStopTimeout),
		checkMin("slow_call_threshold", c.SlowCallThreshold, 0),
		checkRange("limits.max_message_bytes", l.MaxMessageBytes, minMessageBytes, maxMessageBytes),
		checkMin("limits.max_connections", l.MaxConnections, 1),
		ageErr,
		checkMin("limits.max_calls", l.MaxCalls, 1),
		callBytesErr,
		checkMin("limits.max_streams", l.MaxStreams, 1),
		checkMin("limits.request_timeout", l.RequestTimeout, time.Millisecond),
	)
}

func checkMin[T cmp.Ordered](field string, value, lowest T) error {
	if value < lowest {
		return fmt.Errorf("%s: %v is out of range (allowed: %v or more)", field, value, lowest)
	}
	return nil
}

func checkRange[T cmp.Ordered](field string, value, lowest, highest T) error {
	if value < lowest || value > highest {
		return fmt.Errorf("%s: %v is out of range (allowed: %v to %v)", field, value, lowest, highest)
	}
	return nil
}
