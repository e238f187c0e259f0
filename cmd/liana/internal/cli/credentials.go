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

// apiKey is sent with every call; empty: none is. It comes from a file or the environment
// and never from an argument, which every user of the machine could read.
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
		return "", Usagef("the API key: %v", err)
	}
	key := strings.TrimSpace(string(text))
	if key == "" || strings.ContainsAny(key, " \t\r\n") {
		return "", Usagef("the API key: %s does not hold one key and nothing else", path)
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

// RequireTransportSecurity implements credentials.PerRPCCredentials: a server on this
// machine needs no TLS.
func (apiKey) RequireTransportSecurity() bool { return false }

// TLSOptions say how the server is to prove who it is, and the client where it is asked to.
type TLSOptions struct {
	Enabled, Insecure         bool
	CAFile, CertFile, KeyFile string
}

// credentials are for the connection to addr, on which key is sent.
func (o *TLSOptions) credentials(addr string, key apiKey) (credentials.TransportCredentials, error) {
	ca, cert, certKey := cmp.Or(o.CAFile, os.Getenv("LIANA_CA")), cmp.Or(o.CertFile, os.Getenv("LIANA_CERT")), cmp.Or(o.KeyFile, os.Getenv("LIANA_CERT_KEY"))
	if o.KeyFile != "" && cert == "" {
		return nil, Usagef("--cert-key requires --cert")
	}
	if !o.Enabled && ca == "" && cert == "" {
		if host, _, err := net.SplitHostPort(addr); key != "" && !o.Insecure && (err != nil || !auth.IsLoopback(host)) {
			return nil, Usagef("--addr: %s is another machine, and everybody on the way could read the API key: add --ca FILE or --tls, or --insecure", addr)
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
