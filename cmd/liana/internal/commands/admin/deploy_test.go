package admin_test

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv/s3test"
)

func TestDeployCopiesS3CredentialsOnlyOnRequest(t *testing.T) {
	s3test.Isolate(t)
	deployInit := func(flags ...string) (r clitest.Result, backupEnv string) {
		dir := filepath.Join(t.TempDir(), "prod")
		args := []string{"deploy", "init", dir, "--hosts", "a,b,c", "--backup-location", "s3://backups"}
		r = clitest.Run(append(args, flags...)...)
		text, _ := os.ReadFile(filepath.Join(dir, "hosts/c/backup.env")) // A failed command writes none.
		return r, string(text)
	}

	r, _ := deployInit("--copy-s3-credentials")
	r.Expect(t, clitest.ExitUsage, "export AWS_ACCESS_KEY_ID")

	t.Setenv("AWS_REGION", "eu-west-1")
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s3cr")
	if _, env := deployInit(); !strings.Contains(env, "eu-west-1") || strings.Contains(env, "s3cr") {
		t.Errorf("got %q, want the region without the credentials", env)
	}

	for name, value := range map[string]string{
		"LIANA_S3_ADDRESSING_STYLE": "virtual", "AWS_USE_FIPS_ENDPOINT": "true", "AWS_USE_DUALSTACK_ENDPOINT": "true",
	} {
		t.Setenv(name, value)
		if _, env := deployInit(); !strings.Contains(env, name) {
			t.Errorf("got %q, want %s", env, name)
		}
	}

	r, env := deployInit("--copy-s3-credentials")
	if !strings.Contains(env, "s3cr") || strings.Contains(r.Stdout+r.Stderr, "s3cr") {
		t.Errorf("got %q and the output %+v, want the credentials only in the file", env, r)
	}

	t.Setenv("AWS_SESSION_TOKEN", "token")
	r, _ = deployInit("--copy-s3-credentials")
	r.Expect(t, clitest.ExitUsage, "expire")
}

func TestDeployIssueCreatesOneAuthority(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "tls")
	clitest.Run("deploy", "issue", dir, "first").Expect(t, 0, "new certificate authority")
	ca := readTextFile(t, filepath.Join(dir, "ca.pem"))

	clitest.MustRun(t, "deploy", "issue", dir, "web1", "10.0.1.1")
	if readTextFile(t, filepath.Join(dir, "ca.pem")) != ca {
		t.Error("the second command has replaced the authority")
	}

	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "certs/web1.pem"), filepath.Join(dir, "certs/web1.key"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"web1", "10.0.1.1", "liana-node"} {
		if err := pair.Leaf.VerifyHostname(name); err != nil {
			t.Error(err)
		}
	}
}

func readTextFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
