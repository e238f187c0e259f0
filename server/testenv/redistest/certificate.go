package redistest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
)

// WithCertificate returns the options of a server that accepts only TLS, and the file with its certificate. That is
// self-signed, and valid only for host, which is a name or an IP address.
func WithCertificate(t testing.TB, host string) (opts Options, certFile string) {
	t.Helper()
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}

	template := &x509.Certificate{Subject: pkix.Name{CommonName: "redis"}, NotAfter: time.Now().Add(24 * time.Hour)}
	template.NotBefore = time.Now().Add(-time.Hour)
	if ip := net.ParseIP(host); ip != nil {
		template.IPAddresses = []net.IP{ip}
	} else {
		template.DNSNames = []string{host}
	}

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(err)
	keyDER, err := x509.MarshalECPrivateKey(key)
	must(err)
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(err)

	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER})
	certFile = testenv.WriteFile(t, "redis.pem", string(certPEM))
	opts.Args = []string{
		"--tls-cert-file", certFile, "--tls-ca-cert-file", certFile,
		"--tls-key-file", testenv.WriteFile(t, "redis.key", string(keyPEM)),
		"--tls-auth-clients", "no", "--tls-cluster", "yes", "--tls-replication", "yes",
	}

	opts.TLS = &tls.Config{ServerName: host, RootCAs: x509.NewCertPool()}
	opts.TLS.RootCAs.AppendCertsFromPEM(certPEM)
	return opts, certFile
}
