package target

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/server/auth"
)

// credentials holds what the clients of a system need to connect. The zero value selects plain text.
type credentials struct {
	tls    *tls.Config
	caFile string
	apiKey string
}

// secure enables TLS for clients, mutual TLS between nodes, and an API key. It writes their files to dir.
func (o *LianaOptions) secure(ctx context.Context, dir string) error {
	// All nodes share one certificate, because they have the same IP address.
	tlsDir := filepath.Join(dir, "tls")
	out, err := exec.CommandContext(ctx, o.cli(), "deploy", "issue", tlsDir, "127.0.0.1").CombinedOutput()
	if err != nil {
		return fmt.Errorf("create a certificate: %w: %s", err, out)
	}

	caFile := filepath.Join(tlsDir, "ca.pem")
	certFile := filepath.Join(tlsDir, "certs", "127.0.0.1.pem")
	keyFile := filepath.Join(tlsDir, "certs", "127.0.0.1.key")
	apiKeyFile := filepath.Join(dir, "api.key")
	configFile := filepath.Join(dir, "liana.yaml")

	roots, err := auth.LoadCertPool(caFile)
	if err != nil {
		return err
	}
	o.credentials = credentials{tls: &tls.Config{RootCAs: roots}, caFile: caFile, apiKey: rand.Text() + rand.Text()}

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
	sections["cluster"]["tls"] = map[string]any{"cert": certFile, "key": keyFile, "ca": caFile}
	sections["auth"] = map[string]any{"admin_key_file": apiKeyFile}
	config, err := yaml.Marshal(sections)
	if err != nil {
		return err
	}
	o.Args = append(slices.Clone(o.Args), "--config", configFile)

	return errors.Join(os.WriteFile(apiKeyFile, []byte(o.apiKey), 0o600), os.WriteFile(configFile, config, 0o600))
}
