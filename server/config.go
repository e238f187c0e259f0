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

// Config holds the addresses, security settings and limits of a Server. docs/configuration.md
// describes each field under its YAML name.
type Config struct {
	// The listen addresses have the form host:port. Port 0 selects a free port.
	GRPCAddr string `yaml:"grpc_addr"`
	HTTPAddr string `yaml:"http_addr"`
	RESPAddr string `yaml:"resp_addr"`
	PeerAddr string `yaml:"peer_addr"`
	// TLS applies to the gRPC, HTTP and Redis-protocol ports.
	TLS TLSConfig `yaml:"tls"`
	// Insecure allows non-loopback addresses without TLS. It also gives remote clients full access
	// until the first API key is created.
	Insecure bool       `yaml:"insecure"`
	HTTP     HTTPConfig `yaml:"http"`
	Auth     AuthConfig `yaml:"auth"`
	// AuditFile receives one JSON record per audited call. If it is empty, the records go to the
	// process log.
	AuditFile string `yaml:"audit_file"`
	// StopTimeout limits a graceful shutdown, from the signal until the process exits.
	StopTimeout time.Duration `yaml:"stop_timeout"`
	// SlowCallThreshold is the duration above which calls are logged. Zero disables this logging.
	SlowCallThreshold time.Duration `yaml:"slow_call_threshold"`
	// ProfileContention makes the process record the mutex and block profiles.
	ProfileContention bool `yaml:"profile_contention"`

	Tracing tracing.Config `yaml:"tracing"`
	Limits  Limits         `yaml:"limits"`
	RESP    resp.Config    `yaml:"resp"`
	Disk    DiskConfig     `yaml:"disk"`
}

// AuthConfig configures authentication.
type AuthConfig struct {
	// AdminKeyFile contains a secret that this node accepts as an admin key.
	AdminKeyFile string `yaml:"admin_key_file"`
	// InitialKeysFile contains the API keys of a new cluster, in the format of auth.Encode.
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
	// Cert and Key are the server's certificate and private key. If set, clients must use TLS.
	Cert string `yaml:"cert"`
	Key  string `yaml:"key"`
	// ClientCA, if set, requires clients to present a certificate signed by this CA.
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
	// MaxConnections limits the open connections on each of the gRPC and HTTP ports.
	MaxConnections int `yaml:"max_connections"`
	// MaxConnectionAge is the age at which gRPC and HTTP clients are asked to reconnect, so that a load
	// balancer can move them to nodes that were added later. Zero disables this.
	MaxConnectionAge time.Duration `yaml:"max_connection_age"`
	// MaxConnectionCalls limits the concurrent calls on one connection. Calls beyond the limit wait
	// on the client side.
	MaxConnectionCalls uint32 `yaml:"-"`
	// MaxCalls limits the concurrent unary calls. Further calls fail with RESOURCE_EXHAUSTED.
	MaxCalls int `yaml:"max_calls"`
	// MaxCallBytes limits the total encoded size of the requests in flight. Decoded requests use about
	// three times as much memory.
	MaxCallBytes int `yaml:"max_call_bytes"`
	// MaxStreams limits the open streams. Further streams fail with RESOURCE_EXHAUSTED.
	MaxStreams int `yaml:"max_streams"`
	// RequestTimeout is the default and maximum timeout of a unary call or of one message in a stream.
	RequestTimeout time.Duration `yaml:"request_timeout"`
}

// HTTPConfig controls browser access to the HTTP port.
type HTTPConfig struct {
	// CORSOrigins is a comma-separated list of other origins that may call the JSON API, such as
	// https://app.example.com. The value * allows all origins.
	CORSOrigins string `yaml:"cors_origins"`
	// Hosts is a comma-separated list of names that are accepted in the Host header, in addition to
	// localhost, IP addresses and the host of HTTPAddr.
	Hosts string `yaml:"hosts"`
}

func (h HTTPConfig) origins() []string { return splitList(h.CORSOrigins) }
func (h HTTPConfig) hosts() []string   { return splitList(h.Hosts) }

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

func (h HTTPConfig) validate() error {
	var errs []error
	for _, o := range h.origins() {
		u, err := url.Parse(o)
		if o != "*" && (err != nil || u.Host == "" || o != u.Scheme+"://"+u.Host) {
			errs = append(errs, fmt.Errorf(
				"http.cors_origins: invalid origin %q; use * or a URL without a path, such as https://app.example.com",
				o))
		}
	}
	for _, n := range h.hosts() {
		if strings.ContainsAny(n, ":/") {
			errs = append(errs, fmt.Errorf("http.hosts: invalid host name %q; omit the scheme and port", n))
		}
	}
	return errors.Join(errs...)
}

// DiskConfig configures how much disk space the node keeps free.
type DiskConfig struct {
	// ReserveBytes is the free space below which writes are rejected. Deletes are still accepted
	// until the free space falls below half of ReserveBytes. Zero disables the reserve.
	ReserveBytes uint64 `yaml:"reserve_bytes"`
}

// Defaults returns a configuration that listens on loopback ports 7400 to 7403.
func Defaults() Config {
	return Config{
		GRPCAddr:          "127.0.0.1:7400",
		HTTPAddr:          "127.0.0.1:7401",
		RESPAddr:          "127.0.0.1:7402",
		PeerAddr:          "127.0.0.1:7403",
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
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %q is not host:port, such as 127.0.0.1:7400: %w", a.field, a.addr, err))
		case a.field != "peer_addr" && !c.Insecure && c.TLS.Cert == "" && !auth.IsLoopback(host):
			errs = append(errs,
				fmt.Errorf("%s: %s can be reached from other machines; "+
					"configure a TLS certificate (see docs/security.md),"+
					" listen on 127.0.0.1, or use --insecure on a trusted network", a.field, a.addr))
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
		var addrErr *net.AddrError
		if errors.As(err, &addrErr) {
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
