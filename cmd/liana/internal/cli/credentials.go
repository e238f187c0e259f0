package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"os"
	"strings"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/server/auth"
)

// apiKey is sent with every call unless it is empty. It is never taken from an argument, because
// other users of the machine can read command lines.
type apiKey string

func (c *Conn) loadKey() (apiKey, error) {
	path := c.KeyFile
	if path == "" {
		if key := os.Getenv("LIANA_KEY"); key != "" {
			return apiKey(key), nil
		}
		path = os.Getenv("LIANA_KEY_FILE")
	}
	if path == "" {
		return "", nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", Usagef("reading the API key: %v", err)
	}
	key := strings.TrimSpace(string(text))
	if key == "" || strings.ContainsAny(key, " \t\r\n") {
		return "", Usagef("API key file %s must contain exactly one key", path)
	}
	return apiKey(key), nil
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (k apiKey) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if k == "" {
		return nil, nil
	}
	return map[string]string{"authorization": "Bearer " + string(k)}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials. It returns false because a
// local server needs no TLS.
func (apiKey) RequireTransportSecurity() bool { return false }

// TLSOptions holds the TLS flags. Setting CAFile or CertFile implies Enabled. Insecure allows an
// API key to be sent to a remote host without TLS.
type TLSOptions struct {
	Enabled, Insecure         bool
	CAFile, CertFile, KeyFile string
}

// credentials returns the transport credentials for a connection to addr that will carry key.
func (o *TLSOptions) credentials(addr string, key apiKey) (credentials.TransportCredentials, error) {
	ca, cert, certKey := cmp.Or(o.CAFile, os.Getenv("LIANA_CA")), cmp.Or(o.CertFile, os.Getenv("LIANA_CERT")),
		cmp.Or(o.KeyFile, os.Getenv("LIANA_CERT_KEY"))
	if o.KeyFile != "" && cert == "" {
		return nil, Usagef("--cert-key requires --cert")
	}
	if !o.Enabled && ca == "" && cert == "" {
		if host, _, err := net.SplitHostPort(addr); key != "" && !o.Insecure && (err != nil || !auth.IsLoopback(host)) {
			return nil, Usagef("--addr: refusing to send the API key to remote host %s without TLS; add --ca FILE, --tls or --insecure", addr)
		}
		return insecure.NewCredentials(), nil
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		roots, err := auth.LoadCertPool(ca)
		if err != nil {
			return nil, Usagef("--ca: %v", err)
		}
		conf.RootCAs = roots
	}
	if cert != "" {
		pair, err := tls.LoadX509KeyPair(cert, certKey)
		if err != nil {
			return nil, Usagef("--cert, --cert-key: %v", err)
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return credentials.NewTLS(conf), nil
}
