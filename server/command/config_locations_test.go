package command

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/node"
)

// wantSettingRejected sets a dotted YAML key to value and expects an error that names the key but leaks no secret.
func wantSettingRejected(t *testing.T, key, value, want string) {
	t.Helper()
	text := `"` + value + `"`
	for _, part := range slices.Backward(strings.Split(key, ".")) {
		text = "{" + part + ": " + text + "}"
	}
	file := filepath.Join(t.TempDir(), "liana.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	code := Run(node.Host{}, []string{"config", "--config", file}, &out, &out)
	if got := out.String(); code != exitUsage || !strings.Contains(got, want) || strings.Contains(got, "s3cr") {
		t.Errorf("%s: exit code %d: %.200s", text, code, got)
	}
}

func TestConfigRejectsURLsAsPaths(t *testing.T) {
	for _, key := range strings.Fields(`data_dir schema audit_file auth.admin_key_file auth.initial_keys_file
		tls.cert tls.key tls.client_ca cluster.tls.cert cluster.tls.key cluster.tls.ca redis.password_file
		redis.tls.ca sink.redis.sentinel_password_file sink.kafka.tls.ca sink.kafka.sasl.password_file`) {
		wantSettingRejected(t, key, "s3://bucket/x?signature=s3cr", key+": s3:// URLs are not supported")
	}
}

func TestConfigDoesNotEchoPasswordsInAddresses(t *testing.T) {
	for _, key := range strings.Fields(`grpc_addr http_addr resp_addr peer_addr cluster.join tracing.endpoint
		http.hosts http.cors_origins redis.addrs sink.redis.addrs sink.kafka.brokers`) {
		for _, value := range []string{"app:12/s3cr@host", "redis://app:s3cr,x@host:1"} {
			wantSettingRejected(t, key, value, strings.TrimPrefix(key, "sink."))
		}
	}
}
