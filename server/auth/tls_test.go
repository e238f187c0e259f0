package auth

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// validity is the period in which a test certificate is valid, in hours from the start of the test.
type validity struct{ from, to time.Duration }

// writeTLSFiles writes a key, and certificates for it with the given periods.
func writeTLSFiles(t *testing.T, f TLSFiles, start time.Time, chain, roots []validity) {
	t.Helper()
	public, key, _ := ed25519.GenerateKey(nil)
	secret, _ := x509.MarshalPKCS8PrivateKey(key)
	content := map[string][]byte{f.Key: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})}
	for path, periods := range map[string][]validity{f.Cert: chain, f.CA: roots} {
		for _, v := range periods {
			cert := &x509.Certificate{NotBefore: start.Add(v.from * time.Hour), NotAfter: start.Add(v.to * time.Hour)}
			der, err := x509.CreateCertificate(rand.Reader, cert, cert, public, key)
			if err != nil {
				t.Fatal(err)
			}
			content[path] = append(content[path], pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
		}
	}
	for path, text := range content {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, time.Now(), time.Now()); err != nil { // Use the fake clock.
			t.Fatal(err)
		}
	}
}

func TestReloadKeepsValidCertificates(t *testing.T) {
	old, next, expired, future := validity{-1, 10}, validity{-1, 20}, validity{-2, -1}, validity{2, 30}
	type list = []validity
	for name, c := range map[string]struct {
		first        validity
		chain, roots list
		// These are the expiry of the served certificate after the renewal and three hours later.
		want, wantLater time.Duration
	}{
		"valid":                {old, list{next}, list{next}, 20, 20},
		"expired":              {old, list{expired}, list{next}, 10, 10},
		"not valid yet":        {old, list{future}, list{next}, 10, 30},
		"expired intermediate": {old, list{next, expired}, list{next}, 10, 10},
		"expired CA":           {old, list{next}, list{expired}, 10, 10},
		"CA not valid yet":     {old, list{next}, list{future}, 10, 20},
		"one CA is valid":      {old, list{next}, list{expired, next, future}, 20, 20},
		"start when expired":   {expired, list{next}, list{next}, 20, 20},
	} {
		t.Run(name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				dir, start := t.TempDir(), time.Now()
				files := TLSFiles{filepath.Join(dir, "cert"), filepath.Join(dir, "key"), filepath.Join(dir, "ca")}
				writeTLSFiles(t, files, start, list{c.first}, list{old})
				var log strings.Builder
				certs, err := LoadCertificates(files, "", slog.New(slog.NewTextHandler(&log, nil)))
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(reloadInterval)
				writeTLSFiles(t, files, start, c.chain, c.roots)
				for _, hours := range []time.Duration{c.want, c.wantLater} {
					want := start.Add(hours * time.Hour)
					served, reported := certs.ClientConfig().Certificates[0].Leaf.NotAfter, certs.Expiries()[0].Time
					if !served.Equal(want) || !reported.Equal(want) {
						t.Errorf("the certificate expires at %v and is reported to at %v, want %v",
							served, reported, want)
					}
					time.Sleep(3 * time.Hour)
				}
				logged := strings.Contains(log.String(), "has expired or is not valid yet")
				if logged != (c.want == 10 || c.first == expired) {
					t.Errorf("unexpected log: %s", &log)
				}
			})
		})
	}
}

func TestRenewalIsDueShortlyBeforeTheExpiry(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for lifetime, want := range map[time.Duration]time.Duration{365 * day: 14 * day, 5 * day: day} {
		x := expiryOf("node.pem", []*x509.Certificate{{NotBefore: now, NotAfter: now.Add(lifetime)}})
		if got := x.Time.Sub(x.RenewBy); got != want {
			t.Errorf("lifetime %v: got a margin of %v, want %v", lifetime, got, want)
		}
	}
}
