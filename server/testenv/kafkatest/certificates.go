package kafkatest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// writeCertificates creates a CA and certificates for the broker and for a client.
func writeCertificates(dir string) error {
	write := func(name string, text []byte) error { return os.WriteFile(filepath.Join(dir, name), text, 0o600) }
	ca, err := issue("authority", nil)
	if err != nil {
		return err
	}
	broker, brokerErr := issue("broker", ca)
	client, clientErr := issue("client", ca)
	if err := errors.Join(brokerErr, clientErr); err != nil {
		return err
	}
	return errors.Join(write("ca.pem", ca.certPEM), write("broker.pem", slices.Concat(broker.keyPEM, broker.certPEM)),
		write("client.pem", client.certPEM), write("client.key", client.keyPEM))
}

type identity struct {
	cert            *x509.Certificate
	key             *ecdsa.PrivateKey
	certPEM, keyPEM []byte
}

// issue returns a certificate for 127.0.0.1 that ca has signed. If ca is nil, it returns a new CA.
func issue(name string, ca *identity) (*identity, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	id := &identity{
		key: key,
		cert: &x509.Certificate{
			Subject:     pkix.Name{CommonName: name},
			IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
			NotBefore:   time.Now().Add(-time.Hour),
			NotAfter:    time.Now().AddDate(0, 1, 0),
		},
	}
	if ca == nil {
		ca = id
		ca.cert.IsCA = true
		ca.cert.BasicConstraintsValid = true
		ca.cert.KeyUsage = x509.KeyUsageCertSign
	}

	certDER, certErr := x509.CreateCertificate(rand.Reader, id.cert, ca.cert, &key.PublicKey, ca.key)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	id.certPEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})
	id.keyPEM = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})
	return id, errors.Join(certErr, keyErr)
}
