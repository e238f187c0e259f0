// Package s3test starts a MinIO server for tests and keeps them from contacting AWS.
package s3test

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// These are the bucket and the credentials of the server.
const (
	Bucket    = "backups"
	AccessKey = "test-access-key"
	SecretKey = "test-secret-key"
)

// Isolate removes all AWS settings from the environment of a test. It disables the instance
// metadata service and points every endpoint to a closed loopback port.
func Isolate(t *testing.T) {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("LIANA_S3_ADDRESSING_STYLE", "")

	const closedPort = "http://127.0.0.1:1"
	missing := filepath.Join(t.TempDir(), "missing")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", missing)
	t.Setenv("AWS_CONFIG_FILE", missing)
	t.Setenv("AWS_ENDPOINT_URL", closedPort)
	// The SDK ignores AWS_ENDPOINT_URL when it requests credentials.
	for _, service := range []string{"STS", "SSO", "SSO_OIDC", "SIGNIN"} {
		t.Setenv("AWS_ENDPOINT_URL_"+service, closedPort)
	}
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", closedPort)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_MAX_ATTEMPTS", "1")
}

// Start starts a server with an empty Bucket on a loopback port and returns a client for it. It
// calls Isolate and then sets the server's endpoint and credentials in the environment.
func Start(t *testing.T) *minio.Client {
	t.Helper()
	program := testenv.Program(t, "minio")
	addr := freeport.Addr()
	dir := t.TempDir()
	Isolate(t)
	t.Setenv("AWS_ENDPOINT_URL", "http://"+addr)
	t.Setenv("AWS_ACCESS_KEY_ID", AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", SecretKey)

	server := exec.Command(program, "server", "--quiet", "--address", addr, filepath.Join(dir, "data"))
	server.Env = []string{
		"HOME=" + dir, "MINIO_ROOT_USER=" + AccessKey, "MINIO_ROOT_PASSWORD=" + SecretKey,
		"MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off",
		"MINIO_CI_CD=on", // allows the root file system and preallocates less memory
	}
	testenv.StartProcess(t, server)
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	client, err := minio.New(addr, &minio.Options{
		Creds:      credentials.NewStaticV4(AccessKey, SecretKey, ""),
		Transport:  transport,
		MaxRetries: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	poll := polltest.Poller{Interval: 50 * time.Millisecond, Timeout: 2 * time.Minute}
	poll.UntilSuccess(t, "MinIO has started", func() error {
		err := client.MakeBucket(t.Context(), Bucket, minio.MakeBucketOptions{})
		// An earlier attempt may have created the bucket even though it failed.
		if minio.ToErrorResponse(err).Code == "BucketAlreadyOwnedByYou" {
			return nil
		}
		return err
	})
	return client
}
