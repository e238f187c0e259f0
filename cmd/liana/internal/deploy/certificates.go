package deploy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/peer"
)

const (
	authorityLifetime   = 3650 * 24 * time.Hour
	certificateLifetime = 365 * 24 * time.Hour
	// clockMargin makes a new certificate valid on a host whose clock is behind.
	clockMargin = time.Hour
)

// Certificate describes an issued certificate.
type Certificate struct {
	File    string    `json:"file"`
	KeyFile string    `json:"key_file"`
	Expires time.Time `json:"expires"`
}

// EnsureAuthority creates dir with a new certificate authority, unless dir exists. It reports whether it did.
// It creates nothing if Issue would reject the names, because a second attempt would not report the new authority.
func EnsureAuthority(dir string, names ...string) (bool, error) {
	if err := checkNames(names); err != nil {
		return false, err
	}

	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, createAuthority(dir)
}

func checkNames(names []string) error {
	for _, name := range names {
		if err := checkName(name); err != nil {
			return cli.Usagef("NAME: %v", err)
		}
	}
	return nil
}

func createAuthority(dir string) error {
	// The directory is often inside a clone, where "git add" would publish its secrets.
	if err := (fileSet{".gitignore": "*\n"}).write(dir); err != nil {
		return err
	}

	now := time.Now()
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "Liana CA"},
		NotBefore:             now.Add(-clockMargin),
		NotAfter:              now.Add(authorityLifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	return writePair(dir, "ca", template, nil)
}

// Issue writes a node certificate for the given names, signed by the authority in dir. The first name
// determines the file, and any earlier certificate in that file is replaced.
func Issue(dir string, names ...string) (Certificate, error) {
	if err := checkNames(names); err != nil {
		return Certificate{}, err
	}

	now := time.Now()
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: "Liana node"},
		DNSNames:    []string{peer.CertificateName},
		NotBefore:   now.Add(-clockMargin),
		NotAfter:    now.Add(certificateLifetime).UTC().Truncate(time.Second),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}

	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}

	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca.key"))
	if err != nil {
		return Certificate{}, fmt.Errorf("loading the certificate authority in %s: %w", dir, err)
	}

	if ca.Leaf.NotAfter.Before(now) {
		return Certificate{}, fmt.Errorf("the certificate authority in %s has expired; replace ca.pem and ca.key", dir)
	}
	if ca.Leaf.NotAfter.Before(template.NotAfter) {
		template.NotAfter = ca.Leaf.NotAfter
	}

	base := filepath.Join("certs", names[0])
	if err := writePair(dir, base, template, &ca); err != nil {
		return Certificate{}, err
	}

	return Certificate{
		File:    filepath.Join(dir, base+".pem"),
		KeyFile: filepath.Join(dir, base+".key"),
		Expires: template.NotAfter,
	}, nil
}

// writePair writes a new private key to base.key and its certificate to base.pem. If ca is nil, the
// certificate is self-signed.
func writePair(dir, base string, template *x509.Certificate, ca *tls.Certificate) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: key}
	}

	certDER, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}

	return fileSet{
		base + ".pem": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})),
		base + ".key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})),
	}.write(dir)
}

// certifiedNames returns host, followed by the other names in its current certificate, if that is readable.
func (d *Deployment) certifiedNames(host string) []string {
	names := []string{host}
	text, _ := os.ReadFile(d.path("certs", host+".pem")) // Renewing is the remedy for a missing file.
	block, _ := pem.Decode(text)
	if block == nil {
		return names
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return names
	}

	for _, name := range cert.DNSNames {
		if name != host && name != peer.CertificateName {
			names = append(names, name)
		}
	}
	for _, ip := range cert.IPAddresses {
		if !ip.Equal(net.ParseIP(host)) {
			names = append(names, ip.String())
		}
	}
	return names
}

// checkCertificate returns an error unless other nodes and clients would accept the certificate of a node.
func (d *Deployment) checkCertificate(host string) error {
	pair, err := tls.LoadX509KeyPair(d.path("certs", host+".pem"), d.path("certs", host+".key"))
	if err != nil {
		return err
	}

	roots, err := auth.LoadCertPool(d.path("ca.pem"))
	if err != nil {
		return err
	}

	_, err = pair.Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots})
	return errors.Join(err, pair.Leaf.VerifyHostname(peer.CertificateName))
}
