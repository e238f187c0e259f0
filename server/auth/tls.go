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

// TLSFiles are PEM files: a certificate with its key, and the authority that certifies the
// other ends.
type TLSFiles struct{ Cert, Key, CA string }

// Certificates are what the files hold, read anew when they change: a certificate is
// renewed without a restart.
type Certificates struct {
	files TLSFiles
	name  string
	log   *slog.Logger

	mu     sync.Mutex
	looked time.Time
	stamps [3]string // of the files that held is of
	held   held
	wrong  string // why what the files hold now is not taken
}

// held is what was read.
type held struct {
	own tls.Certificate
	ca  *x509.CertPool // nil: none was named
}

// lookEvery is how often connections look at the files.
const lookEvery = time.Second

// LoadCertificates reads the files. Where name is not empty, both ends of every connection
// have to be certified under it as a DNS name: what a certificate says then is what its
// owner is, not where it is reached.
func LoadCertificates(files TLSFiles, name string, log *slog.Logger) (*Certificates, error) {
	c := &Certificates{files: files, name: name, log: log, looked: time.Now()}
	var err error
	if c.stamps, err = c.stamp(); err != nil {
		return nil, err
	}
	c.held, err = c.read()
	return c, err
}

func (c *Certificates) read() (held, error) {
	own, err := tls.LoadX509KeyPair(c.files.Cert, c.files.Key)
	if err != nil {
		return held{}, fmt.Errorf("certificate %s with key %s: %w", c.files.Cert, c.files.Key, err)
	}
	if c.name != "" {
		if err := own.Leaf.VerifyHostname(c.name); err != nil {
			return held{}, fmt.Errorf("certificate %s: the other ends would refuse it: %w", c.files.Cert, err)
		}
	}
	if c.files.CA == "" {
		return held{own: own}, nil
	}
	ca, err := LoadCertPool(c.files.CA)
	return held{own, ca}, err
}

// LoadCertPool reads the certificates of an authority.
func LoadCertPool(path string) (*x509.CertPool, error) {
	pem, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	ca := x509.NewCertPool()
	if !ca.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s holds no certificate", path)
	}
	return ca, nil
}

func (c *Certificates) stamp() (stamps [3]string, err error) {
	for i, path := range []string{c.files.Cert, c.files.Key, c.files.CA} {
		if path == "" {
			continue
		}
		info, err := os.Stat(path)
		if err != nil {
			return stamps, err
		}
		stamps[i] = fmt.Sprint(info.ModTime().UnixNano(), info.Size())
	}
	return stamps, nil
}

// now is what the files hold, or held before somebody began to change them: a certificate
// that does not fit its key yet is looked at again.
func (c *Certificates) now() held {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.looked) < lookEvery {
		return c.held
	}
	c.looked = time.Now()
	stamps, err := c.stamp()
	if err == nil && stamps == c.stamps {
		return c.held
	}
	next := c.held
	if err == nil {
		next, err = c.read()
	}
	if err != nil {
		if c.wrong != err.Error() {
			c.log.Warn("certificates: the files have changed and are not taken; the ones from before stay", "error", err)
		}
		c.wrong = err.Error()
		return c.held
	}
	c.held, c.stamps, c.wrong = next, stamps, ""
	c.log.Info("certificates: read anew", "file", c.files.Cert, "expires", next.own.Leaf.NotAfter)
	return c.held
}

// ServerConfig is the configuration of a port that speaks protocols. Who connects has to show a
// certificate where there is an authority. It is nil where there are no certificates.
func (c *Certificates) ServerConfig(protocols ...string) *tls.Config {
	if c == nil {
		return nil
	}
	conf := c.config(protocols)
	conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return c.config(protocols), nil }
	return conf
}

// ClientConfig is the configuration of one connection to another owner of a certificate; nil where
// there are no certificates.
func (c *Certificates) ClientConfig() *tls.Config {
	if c == nil {
		return nil
	}
	return c.config(nil)
}

func (c *Certificates) config(protocols []string) *tls.Config {
	h := c.now()
	conf := &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{h.own}, NextProtos: protocols,
		RootCAs: h.ca, ClientCAs: h.ca, ServerName: c.name,
		// A ticket would let somebody in whose certificate is not looked at again.
		SessionTicketsDisabled: true,
	}
	if h.ca != nil {
		conf.ClientAuth = tls.RequireAndVerifyClientCert
	}
	if c.name != "" {
		conf.MinVersion = tls.VersionTLS13 // both ends are ours
		conf.VerifyConnection = c.verify
	}
	return conf
}

func (c *Certificates) verify(s tls.ConnectionState) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("the other end shows no certificate")
	}
	return s.PeerCertificates[0].VerifyHostname(c.name)
}
