package commands_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/auth"
)

// sourceFile writes a migration file whose only source has a URL and the given keys, and returns its path.
func sourceFile(t *testing.T, url, keys string) string {
	return clitest.WriteTempFile(t, fmt.Sprintf("sources: {test: {urls: [%q], %s}}", url, keys))
}

// tableSource is like sourceFile for a table of likes.
func tableSource(t *testing.T, url string) string {
	return sourceFile(t, url, "table: likes, columns: [src=a, dst=b], edge_type: like, from: user, to: note")
}

// A secret that is passed in the wrong argument must not appear in the output.
func TestMisplacedSecretsAreNotEchoed(t *testing.T) {
	const password = "hunter2x"
	_, key := auth.GenerateKey(auth.Key{})
	secret := strings.ToLower(key[strings.LastIndex(key, "_")+1:])
	table := " " + tableSource(t, "mysql://app@127.0.0.1:1/shop")
	const likes = `set: "likes:{user}=user:like:note"`
	for _, line := range []string{
		"migrate import " + tableSource(t, "mysql://app:hunter2x@127.0.0.1:1/shop"),
		"migrate import " + tableSource(t, "mysql://app@127.0.0.1:1/shop?password=hunter2x"),
		"migrate import " + tableSource(t, "app:hunter2x@tcp(127.0.0.1:1)/shop"),
		"migrate import" + table + " --password=hunter2x",
		"migrate import" + table + " --password hunter2x",
		"migrate import" + table + " -phunter2x",
		"migrate verify " + tableSource(t, "postgres://app:hunter2x@127.0.0.1:1/shop"),
		"migrate import " + sourceFile(t, "redis://:hunter2x@127.0.0.1:1", likes),
		"migrate verify " + sourceFile(t, "rediss://app:hunter2x@127.0.0.1:1", likes),
		"import redis://:hunter2x@127.0.0.1:1 --set likes:{user}=user:like:note",
		"import edges postgres://app:hunter2x@127.0.0.1:1/shop",
		"status --addr https://ops:hunter2x@127.0.0.1:1 --timeout 1s",
		"status --key-file " + key,
		"status " + key,
		"key revoke " + key + " --addr 127.0.0.1:1 --timeout 1s",
	} {
		r := clitest.Run(strings.Fields(line)...)
		output := strings.ToLower(r.Stdout + r.Stderr)
		if r.Code == 0 || output == "" || strings.Contains(output, password) || strings.Contains(output, secret) {
			t.Errorf("%s: code %d\n%s%s", line, r.Code, r.Stdout, r.Stderr)
		}
	}
}

// An unescaped delimiter in a password moves parts of it into the port, path, query or fragment.
func TestPasswordsWithDelimitersAreNotEchoed(t *testing.T) {
	for _, password := range []string{
		"12/s3cr", "12?s3cr", "12#s3cr", "/s3cr", "12/x@s3cr", "12 s3cr", "12%s3cr", `12"s3cr`,
	} {
		for _, line := range []string{
			"migrate import " + tableSource(t, "mysql://localhost:"+password+"@127.0.0.1:1/shop"),
			"migrate verify " + tableSource(t, "postgres://localhost:"+password+"@127.0.0.1:1/shop"),
			"migrate verify " + tableSource(t, "postgres://127.0.0.1:1/shop;Password="+password),
			"migrate import " + sourceFile(t, "redis://:"+password+"@127.0.0.1:1", `counter: "views:*"`),
			"import redis://me@corp:PASSWORD@127.0.0.1:1",
			"import app:PASSWORD@tcp(127.0.0.1:1)/shop",
			"import postgres://127.0.0.1:1/shop?password=PASSWORD",
			"status --addr ops:PASSWORD@127.0.0.1:1",
		} {
			args := strings.Fields(line)
			for i := range args {
				args[i] = strings.Replace(args[i], "PASSWORD", password, 1)
			}
			r := clitest.Run(args...)
			out := r.Stdout + r.Stderr
			if r.Code == 0 || strings.Contains(out, "s3cr") || strings.Contains(out, ":12") {
				t.Errorf("%q: exit code %d: %s", args, r.Code, out)
			}
		}
	}
}
