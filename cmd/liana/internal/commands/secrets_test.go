package commands

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/server/auth"
)

// A secret that is passed in the wrong argument must not appear in the output.
func TestMisplacedSecretsAreNotEchoed(t *testing.T) {
	const password = "hunter2x"
	_, key := auth.GenerateKey(auth.Key{})
	secret := strings.ToLower(key[strings.LastIndex(key, "_")+1:])
	table := "--table likes --columns src=a,dst=b --edge-type like --from user --to note"
	for _, line := range []string{
		"migrate import mysql://app:hunter2x@127.0.0.1:1/shop " + table,
		"migrate import mysql://app@127.0.0.1:1/shop?password=hunter2x " + table,
		"migrate import app:hunter2x@tcp(127.0.0.1:1)/shop " + table,
		"migrate import mysql://app@127.0.0.1:1/shop --password=hunter2x " + table,
		"migrate import mysql://app@127.0.0.1:1/shop --password hunter2x " + table,
		"migrate import mysql://app@127.0.0.1:1/shop -phunter2x " + table,
		"migrate verify postgres://app:hunter2x@127.0.0.1:1/shop " + table,
		"migrate import redis://:hunter2x@127.0.0.1:1 --set likes:{user}=user:like:note",
		"migrate verify rediss://app:hunter2x@127.0.0.1:1 --set likes:{user}=user:like:note",
		"import redis://:hunter2x@127.0.0.1:1 --set likes:{user}=user:like:note",
		"import edges postgres://app:hunter2x@127.0.0.1:1/shop",
		"status --addr https://ops:hunter2x@127.0.0.1:1 --timeout 1s",
		"status --key-file " + key,
		"status " + key,
		"key revoke " + key + " --addr 127.0.0.1:1 --timeout 1s",
	} {
		r := liana(strings.Fields(line)...)
		output := strings.ToLower(r.stdout + r.stderr)
		if r.code == 0 || output == "" || strings.Contains(output, password) || strings.Contains(output, secret) {
			t.Errorf("%s: code %d\n%s%s", line, r.code, r.stdout, r.stderr)
		}
	}
}

// An unescaped delimiter in a password moves parts of it into the port, path, query or fragment.
func TestPasswordsWithDelimitersAreNotEchoed(t *testing.T) {
	const table = " --table likes --columns src=a,dst=b --edge-type like --from user --to note"
	for _, password := range []string{
		"12/s3cr", "12?s3cr", "12#s3cr", "/s3cr", "12/x@s3cr", "12 s3cr", "12%s3cr", `12"s3cr`,
	} {
		for _, line := range []string{
			"migrate import mysql://localhost:PASSWORD@127.0.0.1:1/shop" + table,
			"migrate verify postgres://localhost:PASSWORD@127.0.0.1:1/shop" + table,
			"migrate verify postgres://127.0.0.1:1/shop;Password=PASSWORD" + table,
			"migrate import redis://:PASSWORD@127.0.0.1:1 --counter views:*",
			"import redis://me@corp:PASSWORD@127.0.0.1:1",
			"import app:PASSWORD@tcp(127.0.0.1:1)/shop",
			"import postgres://127.0.0.1:1/shop?password=PASSWORD",
			"status --addr ops:PASSWORD@127.0.0.1:1",
		} {
			args := strings.Fields(line)
			for i := range args {
				args[i] = strings.Replace(args[i], "PASSWORD", password, 1)
			}
			r := liana(args...)
			out := r.stdout + r.stderr
			if r.code == 0 || strings.Contains(out, "s3cr") || strings.Contains(out, ":12") {
				t.Errorf("%q: exit code %d: %s", args, r.code, out)
			}
		}
	}
}
