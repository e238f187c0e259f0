package auth

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"
)

// TLSFiles holds the paths of a PEM certificate, its private key, and an optional CA bundle for
// verifying peers.
type TLSFiles struct{ Cert, Key, CA string }

// Certificates provides TLS configurations from files. It reloads the files when they change, so
// renewing a certificate needs no restart. Files that have expired or are not valid yet never
// replace valid ones.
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
	// chain and roots hold the certificates of the Cert and the CA file.
	chain, roots []*x509.Certificate
}

// Expiry is the time at which the first of the certificates in a file expires.
type Expiry struct {
	File string
	Time time.Time
	// RenewBy is the time from which the renewal is overdue.
	RenewBy time.Time
}

// renewalMargin is how long before its expiry a certificate should have been renewed.
const renewalMargin = 14 * 24 * time.Hour

func expiryOf(file string, certs []*x509.Certificate) Expiry {
	first := slices.MinFunc(certs, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })

	// A short-lived certificate would otherwise always be overdue.
	margin := min(renewalMargin, first.NotAfter.Sub(first.NotBefore)/5)
	return Expiry{File: file, Time: first.NotAfter, RenewBy: first.NotAfter.Add(-margin)}
}

// ReadExpiry reads the Expiry of a PEM file.
func ReadExpiry(path string) (Expiry, error) {
	certs, err := readCertificates(path)
	if err != nil {
		return Expiry{}, err
	}
	return expiryOf(path, certs), nil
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
	if c.loaded, err = c.read(); err != nil {
		return nil, err
	}
	// This is not an error, because a storage node is still useful if only clients reject it.
	if err := c.checkDates(c.loaded); err != nil {
		log.Error("TLS connections will fail until the certificate is valid", "error", err)
	}
	return c, nil
}

func (c *Certificates) read() (b certBundle, err error) {
	if b.cert, err = tls.LoadX509KeyPair(c.files.Cert, c.files.Key); err != nil {
		return b, fmt.Errorf("load certificate %s with key %s: %w", c.files.Cert, c.files.Key, err)
	}
	if b.chain, err = x509.ParseCertificates(slices.Concat(b.cert.Certificate...)); err != nil {
		return b, fmt.Errorf("load certificate %s: %w", c.files.Cert, err)
	}
	if c.name != "" {
		if err := b.cert.Leaf.VerifyHostname(c.name); err != nil {
			return b, fmt.Errorf("certificate %s would be rejected by peers: %w", c.files.Cert, err)
		}
	}
	if c.files.CA != "" {
		b.roots, err = readCertificates(c.files.CA)
		b.ca = newCertPool(b.roots)
	}
	return b, err
}

// checkDates returns an error unless the whole chain and at least one of the CAs are valid now. A
// CA file may also hold a retired or a future CA.
func (c *Certificates) checkDates(b certBundle) error {
	now := time.Now()
	isValid := func(cert *x509.Certificate) bool { return !now.Before(cert.NotBefore) && !now.After(cert.NotAfter) }
	describe := func(file string, cert *x509.Certificate) error {
		return fmt.Errorf("certificate %q in %s has expired or is not valid yet: it is valid from %s to %s",
			cert.Subject, file, cert.NotBefore.Format(time.RFC3339), cert.NotAfter.Format(time.RFC3339))
	}
	for _, cert := range b.chain {
		if !isValid(cert) {
			return describe(c.files.Cert, cert)
		}
	}
	if len(b.roots) > 0 && !slices.ContainsFunc(b.roots, isValid) {
		return describe(c.files.CA, b.roots[0])
	}
	return nil
}

// Expiries returns when the certificates in use expire, by file. It returns nil if c is nil.
func (c *Certificates) Expiries() []Expiry {
	if c == nil {
		return nil
	}
	b := c.current()
	out := []Expiry{expiryOf(c.files.Cert, b.chain)}
	if len(b.roots) > 0 {
		out = append(out, expiryOf(c.files.CA, b.roots))
	}
	return out
}

// LoadCertPool reads CA certificates from a PEM file.
func LoadCertPool(path string) (*x509.CertPool, error) {
	certs, err := readCertificates(path)
	if err != nil {
		return nil, err
	}
	return newCertPool(certs), nil
}

func newCertPool(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range certs {
		pool.AddCert(cert)
	}
	return pool
}

// readCertificates returns at least one certificate from a PEM file. Like
// x509.CertPool.AppendCertsFromPEM, it skips the blocks that it cannot parse.
func readCertificates(path string) (certs []*x509.Certificate, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			certs = append(certs, cert)
		}
	}
	if len(certs) == 0 {
		return nil, fmt.Errorf("%s contains no certificate", path)
	}
	return certs, nil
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
// example halfway through a renewal or before the new certificate is valid, it returns the previous
// ones and retries later.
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
	if err == nil && c.checkDates(c.loaded) == nil {
		err = c.checkDates(next)
	}

	if err != nil {
		if c.lastErr != err.Error() {
			c.log.Warn("failed to reload TLS certificates, keeping the previous ones", "error", err)
		}
		c.lastErr = err.Error()
		return c.loaded
	}

	c.loaded = next
	c.versions = versions
	c.lastErr = ""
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
		MinVersion:   tls.VersionTLS12,
		Certificates: []tls.Certificate{bundle.cert},
		NextProtos:   protocols,
		RootCAs:      bundle.ca,
		ClientCAs:    bundle.ca,
		ServerName:   c.name,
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
