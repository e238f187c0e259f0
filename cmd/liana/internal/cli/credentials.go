package cli

import (
	"cmp"
	"crypto/tls"
	"os"
	"strings"

	"github.com/lianadb/liana/server/auth"
)

// Key returns the API key, or "". The key is never taken from an argument, because other users
// of the machine can read command lines.
func (c *Conn) Key() (string, error) {
	path := c.KeyFile
	if path == "" {
		if key := os.Getenv("LIANA_KEY"); key != "" {
			return key, nil
		}
		path = os.Getenv("LIANA_KEY_FILE")
	}
	if path == "" {
		return "", nil
	}

	text, err := ReadText(path)
	if err != nil {
		return "", Usagef("reading the API key: %v", err)
	}

	key := strings.TrimSpace(string(text))
	if key == "" || strings.ContainsAny(key, " \t\r\n") {
		return "", Usagef("API key file %s must contain exactly one key", path)
	}
	return key, nil
}

// TLSOptions holds the TLS flags. Setting CAFile or CertFile implies Enabled. Insecure allows an
// API key to be sent to a remote host without TLS.
type TLSOptions struct {
	Enabled, Insecure         bool
	CAFile, CertFile, KeyFile string
}

// Config returns the TLS configuration, or nil if TLS is disabled. Environment variables provide the
// defaults of the options.
func (o *TLSOptions) Config() (*tls.Config, error) {
	ca := cmp.Or(o.CAFile, os.Getenv("LIANA_CA"))
	cert := cmp.Or(o.CertFile, os.Getenv("LIANA_CERT"))
	certKey := cmp.Or(o.KeyFile, os.Getenv("LIANA_CERT_KEY"))

	if o.KeyFile != "" && cert == "" {
		return nil, Usagef("--cert-key requires --cert")
	}
	if !o.Enabled && ca == "" && cert == "" {
		return nil, nil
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

	return conf, nil
}
