package auth

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"
)

// TLSFiles holds the paths of a PEM certificate, its private key, and an optional CA bundle for
// verifying peers.
type TLSFiles struct{ Cert, Key, CA string }

// Certificates provides TLS configurations from files. It reloads the files when they change, so
// renewing a certificate needs no restart.
type Certificates struct {
	files TLSFiles
	name  string
	log   *slog.Logger

	mu        sync.Mutex
	lastCheck time.Time
	versions  [3]string // modification time and size of each loaded file
	loaded    certBundle
	lastErr   string // last reload error, kept to avoid logging it repeatedly
}

type certBundle struct {
	cert tls.Certificate
	ca   *x509.CertPool // nil if no CA file is configured
}

// reloadInterval is the minimum time between checks for changed files.
const reloadInterval = time.Second

// LoadCertificates reads the files. If name is not empty, both the client and the server
// certificate of every connection must list it as a DNS name. All nodes use the same name, so it
// shows cluster membership and does not identify a host.
func LoadCertificates(files TLSFiles, name string, log *slog.Logger) (*Certificates, error) {
	c := &Certificates{files: files, name: name, log: log, lastCheck: time.Now()}
	var err error
	if c.versions, err = c.fileVersions(); err != nil {
		return nil, err
	}
	c.loaded, err = c.read()
	return c, err
}

func (c *Certificates) read() (certBundle, error) {
	cert, err := tls.LoadX509KeyPair(c.files.Cert, c.files.Key)
	if err != nil {
		return certBundle{}, fmt.Errorf("load certificate %s with key %s: %w", c.files.Cert, c.files.Key, err)
	}
	if c.name != "" {
		if err := cert.Leaf.VerifyHostname(c.name); err != nil {
			return certBundle{}, fmt.Errorf("certificate %s would be rejected by peers: %w", c.files.Cert, err)
		}
	}
	if c.files.CA == "" {
		return certBundle{cert: cert}, nil
	}
	ca, err := LoadCertPool(c.files.CA)
	return certBundle{cert, ca}, err
}

// LoadCertPool reads CA certificates from a PEM file.
func LoadCertPool(path string) (*x509.CertPool, error) {
	pem, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	ca := x509.NewCertPool()
	if !ca.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s contains no certificate", path)
	}
	return ca, nil
}

func (c *Certificates) fileVersions() (versions [3]string, err error) {
	for i, path := range []string{c.files.Cert, c.files.Key, c.files.CA} {
		if path == "" {
			continue
		}
		info, err := os.Stat(path)
		if err != nil {
			return versions, err
		}
		versions[i] = fmt.Sprint(info.ModTime().UnixNano(), info.Size())
	}
	return versions, nil
}

// current returns the certificates, reloading them if the files have changed. If that fails, for
// example halfway through a renewal, it returns the previous ones and retries later.
func (c *Certificates) current() certBundle {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.lastCheck) < reloadInterval {
		return c.loaded
	}
	c.lastCheck = time.Now()
	versions, err := c.fileVersions()
	if err == nil && versions == c.versions {
		return c.loaded
	}
	next := c.loaded
	if err == nil {
		next, err = c.read()
	}
	if err != nil {
		if c.lastErr != err.Error() {
			c.log.Warn("failed to reload TLS certificates, keeping the previous ones", "error", err)
		}
		c.lastErr = err.Error()
		return c.loaded
	}
	c.loaded, c.versions, c.lastErr = next, versions, ""
	c.log.Info("reloaded TLS certificates", "file", c.files.Cert, "expires", next.cert.Leaf.NotAfter)
	return c.loaded
}

// ServerConfig returns the TLS configuration for a listener with the given ALPN protocols. It
// requires client certificates if a CA is configured. It returns nil if c is nil.
func (c *Certificates) ServerConfig(protocols ...string) *tls.Config {
	if c == nil {
		return nil
	}
	conf := c.config(protocols)
	conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return c.config(protocols), nil }
	return conf
}

// ClientConfig returns the TLS configuration for one outgoing connection, or nil if c is nil.
func (c *Certificates) ClientConfig() *tls.Config {
	if c == nil {
		return nil
	}
	return c.config(nil)
}

func (c *Certificates) config(protocols []string) *tls.Config {
	bundle := c.current()
	conf := &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{bundle.cert}, NextProtos: protocols,
		RootCAs: bundle.ca, ClientCAs: bundle.ca, ServerName: c.name,
		// A resumed session would skip verifying the client's certificate.
		SessionTicketsDisabled: true,
	}
	if bundle.ca != nil {
		conf.ClientAuth = tls.RequireAndVerifyClientCert
	}
	if c.name != "" {
		conf.MinVersion = tls.VersionTLS13 // Both ends are Liana nodes, so both support TLS 1.3.
		conf.VerifyConnection = c.verify
	}
	return conf
}

func (c *Certificates) verify(s tls.ConnectionState) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("peer presented no certificate")
	}
	return s.PeerCertificates[0].VerifyHostname(c.name)
}
