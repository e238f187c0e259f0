package target

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.yaml.in/yaml/v3"
)

// credentials holds what the clients of a system need to connect. The zero value selects plain text.
type credentials struct {
	tls    *tls.Config
	caFile string
	apiKey string
}

// secure enables TLS for clients, mutual TLS between nodes, and an API key. It writes their files to dir.
func (o *LianaOptions) secure(dir string) error {
	cert, key, err := newCertificate()
	if err != nil {
		return fmt.Errorf("create a certificate: %w", err)
	}

	certFile := filepath.Join(dir, "node.crt")
	keyFile := filepath.Join(dir, "node.key")
	apiKeyFile := filepath.Join(dir, "api.key")
	configFile := filepath.Join(dir, "liana.yaml")

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cert)
	o.credentials = credentials{tls: &tls.Config{RootCAs: roots}, caFile: certFile, apiKey: rand.Text() + rand.Text()}

	// A node reads only the last configuration file, so the new one must include the existing settings.
	sections := map[string]map[string]any{"cluster": {}}
	if i := slices.Index(o.Args, "--config"); i >= 0 {
		existing, err := os.ReadFile(o.Args[i+1])
		if err != nil {
			return err
		}
		if err := yaml.Unmarshal(existing, &sections); err != nil {
			return err
		}
	}

	sections["tls"] = map[string]any{"cert": certFile, "key": keyFile}
	sections["cluster"]["tls"] = map[string]any{"cert": certFile, "key": keyFile, "ca": certFile}
	sections["auth"] = map[string]any{"admin_key_file": apiKeyFile}
	config, err := yaml.Marshal(sections)
	if err != nil {
		return err
	}
	o.Args = append(slices.Clone(o.Args), "--config", configFile)

	files := map[string][]byte{certFile: cert, keyFile: key, apiKeyFile: []byte(o.apiKey), configFile: config}
	for path, contents := range files {
		if err := os.WriteFile(path, contents, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// newCertificate returns a certificate for all nodes and its key, in the PEM format. It is its own authority,
// because the length of the chain affects only handshakes.
func newCertificate() (cert, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	if key, err = x509.MarshalPKCS8PrivateKey(private); err != nil {
		return nil, nil, err
	}

	template := &x509.Certificate{
		DNSNames:              []string{"liana-node"},
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().AddDate(1, 0, 0),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if cert, err = x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private); err != nil {
		return nil, nil, err
	}

	cert = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	return cert, key, nil
}
