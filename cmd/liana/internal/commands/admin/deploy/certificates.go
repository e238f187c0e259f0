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
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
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

	if err := writeAuthority(dir, nil); err != nil {
		return err
	}
	return trustAuthority(dir)
}

// writeAuthority writes a new authority to ca.key. The file holds the private key, the self-signed certificate,
// and the certificates that lead from the new authority to each earlier one. previous may be nil.
func writeAuthority(dir string, previous *tls.Certificate) error {
	key, keyText, err := generateKey()
	if err != nil {
		return err
	}

	now := time.Now()
	template := &x509.Certificate{
		// Some TLS libraries confuse authorities that have the same name.
		Subject:               pkix.Name{CommonName: "Liana CA " + rand.Text()[:8]},
		NotBefore:             now.Add(-clockMargin),
		NotAfter:              now.Add(authorityLifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
	root, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	text := keyText + encodeCertificates(root)

	if previous != nil {
		link, err := x509.CreateCertificate(rand.Reader, template, previous.Leaf, key.Public(), previous.PrivateKey)
		if err != nil {
			return err
		}
		text += encodeCertificates(link) + encodeCertificates(previous.Certificate[1:]...)
	}
	return fileSet{"ca.key": text}.write(dir)
}

func loadAuthority(dir string) (*tls.Certificate, error) {
	path := filepath.Join(dir, "ca.key")
	ca, err := tls.LoadX509KeyPair(path, path)
	if err != nil {
		return nil, fmt.Errorf("loading the certificate authority in %s: %w", dir, err)
	}
	return &ca, nil
}

// trustAuthority makes the authority in ca.key the only one in ca.pem.
func trustAuthority(dir string) error {
	ca, err := loadAuthority(dir)
	if err != nil {
		return err
	}
	return fileSet{"ca.pem": encodeCertificates(ca.Leaf.Raw)}.write(dir)
}

// ReplaceAuthority creates a new certificate authority. Renew and Install must follow.
func (d *Deployment) ReplaceAuthority() error {
	previous, err := loadAuthority(d.dir)
	if err != nil {
		return err
	}
	return writeAuthority(d.dir, previous)
}

// checkReplacement reports whether the hosts have yet to trust a new authority. It returns an error if trusting it
// would shut out a node that the operator has installed.
func (d *Deployment) checkReplacement() (pending bool, err error) {
	ca, err := loadAuthority(d.dir)
	if err != nil {
		return false, err
	}
	trusted, err := os.ReadFile(d.path("ca.pem"))
	if err != nil || strings.Contains(string(trusted), encodeCertificates(ca.Leaf.Raw)) {
		return false, err
	}

	entries, err := os.ReadDir(d.path("certs"))
	if err != nil {
		return false, err
	}
	for _, e := range entries {
		name, isCertificate := strings.CutSuffix(e.Name(), ".pem")
		if isCertificate && !d.settings.isNode(name) && d.checkCertificate(name) != nil {
			return false, fmt.Errorf(`the new authority would shut out %s; give that node a new certificate from `+
				`"liana deploy issue", or delete %s if that is intended`, name, d.path("certs", e.Name()))
		}
	}
	return true, nil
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

	ca, err := loadAuthority(dir)
	if err != nil {
		return Certificate{}, err
	}

	if ca.Leaf.NotAfter.Before(now) {
		return Certificate{}, fmt.Errorf(`the certificate authority in %s has expired; `+
			`run "liana deploy renew --authority"`, dir)
	}
	if ca.Leaf.NotAfter.Before(template.NotAfter) {
		template.NotAfter = ca.Leaf.NotAfter
	}

	base := filepath.Join("certs", names[0])
	if err := writePair(dir, base, template, ca); err != nil {
		return Certificate{}, err
	}

	return Certificate{
		File:    filepath.Join(dir, base+".pem"),
		KeyFile: filepath.Join(dir, base+".key"),
		Expires: template.NotAfter,
	}, nil
}

// writePair writes a new private key to base.key, and its certificate chain to base.pem.
func writePair(dir, base string, template *x509.Certificate, ca *tls.Certificate) error {
	key, keyText, err := generateKey()
	if err != nil {
		return err
	}
	leaf, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return err
	}

	// A chain is valid only until the first of its certificates expires.
	chain := encodeCertificates(leaf)
	for _, der := range ca.Certificate[1:] {
		if link, err := x509.ParseCertificate(der); err == nil && !link.NotAfter.Before(template.NotAfter) {
			chain += encodeCertificates(der)
		}
	}
	return fileSet{base + ".pem": chain, base + ".key": keyText}.write(dir)
}

// generateKey returns a new private key and its PEM encoding.
func generateKey() (*ecdsa.PrivateKey, string, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, "", err
	}

	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), err
}

func encodeCertificates(certs ...[]byte) (text string) {
	for _, der := range certs {
		text += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	return text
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

// checkCertificate returns an error unless the current authority has issued a valid certificate for a node.
func (d *Deployment) checkCertificate(host string) error {
	pair, err := tls.LoadX509KeyPair(d.path("certs", host+".pem"), d.path("certs", host+".key"))
	if err != nil {
		return err
	}

	ca, err := loadAuthority(d.dir)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.Leaf)

	_, err = pair.Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots})
	return errors.Join(err, pair.Leaf.VerifyHostname(peer.CertificateName))
}
