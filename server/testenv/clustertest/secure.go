package clustertest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
)

// secure creates the cluster's certificates and its admin key, and returns the configuration that
// uses them.
func (c *Credentials) secure(t testing.TB) string {
	t.Helper()
	ca, caKey, caFile := newCA(t)
	_, key, certFile := issue(t, &x509.Certificate{
		Subject:     pkix.Name{CommonName: "node"},
		DNSNames:    []string{"localhost"},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, ca, caKey)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	c.CAFile, c.AdminKey = caFile, rand.Text()+rand.Text()
	c.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	c.tls.RootCAs.AddCert(ca)

	// Only the client ports use TLS, so the peer ports need the setting insecure.
	return fmt.Sprintf("insecure: true\ntls: {cert: %q, key: %q}\nauth: {admin_key_file: %q}\n",
		certFile, writePEM(t, "PRIVATE KEY", der), testenv.WriteFile(t, "admin.key", c.AdminKey))
}

// UnrelatedCA returns the path of a CA certificate that has signed no node's certificate.
func UnrelatedCA(t testing.TB) string {
	t.Helper()
	_, _, file := newCA(t)
	return file
}

func newCA(t testing.TB) (cert *x509.Certificate, key *ecdsa.PrivateKey, file string) {
	t.Helper()
	return issue(t, &x509.Certificate{
		Subject:               pkix.Name{CommonName: "authority"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}, nil, nil)
}

// issue creates a key and writes a certificate for it. If ca is nil, the certificate is self-signed.
func issue(
	t testing.TB, template, ca *x509.Certificate, caKey *ecdsa.PrivateKey,
) (cert *x509.Certificate, key *ecdsa.PrivateKey, file string) {
	t.Helper()

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	if ca == nil {
		ca = template
		caKey = key
	}

	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, template, ca, &key.PublicKey, caKey)
	if err != nil {
		t.Fatal(err)
	}
	if cert, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}

	return cert, key, writePEM(t, "CERTIFICATE", der)
}

func writePEM(t testing.TB, kind string, der []byte) string {
	t.Helper()
	return testenv.WriteFile(t, "file.pem", string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
}
