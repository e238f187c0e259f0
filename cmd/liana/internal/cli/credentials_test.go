package cli

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLoadKey(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	good := file("good", "liana_a_B\n")
	for _, c := range []struct {
		flag, env, envFile string
		want               string
		wantErr            bool
	}{
		{"", "", "", "", false}, {good, "other", "nothing", "liana_a_B", false}, {"", "other", good, "other", false},
		{"", "", good, "liana_a_B", false},
		{"nothing", "", "", "", true}, {file("empty", "\n"), "", "", "", true},
		{file("two", "a\nb\n"), "", "", "", true},
	} {
		t.Setenv("LIANA_KEY", c.env)
		t.Setenv("LIANA_KEY_FILE", c.envFile)
		got, err := (&Conn{KeyFile: c.flag}).Key()
		if got != c.want || (err != nil) != c.wantErr {
			t.Errorf("%+v: %q, %v", c, got, err)
		}
	}
}

func TestKeyRequiresTLSForRemoteHosts(t *testing.T) {
	for _, c := range []struct {
		flags   TLSOptions
		addr    string
		key     string
		wantErr bool
	}{
		{TLSOptions{}, "127.0.0.1:7400", "k", false}, {TLSOptions{}, "10.0.0.1:7400", "", false},
		{TLSOptions{}, "10.0.0.1:7400", "k", true},
		{TLSOptions{}, "127.0.0.1:7400,10.0.0.1:7400", "k", true},
		{TLSOptions{Insecure: true}, "10.0.0.1:7400", "k", false},
		{TLSOptions{Enabled: true}, "10.0.0.1:7400", "k", false},
		{TLSOptions{CAFile: "nothing"}, "127.0.0.1:7400", "", true},
	} {
		t.Setenv("LIANA_KEY", c.key)
		conn := &Conn{Addr: c.addr, TLS: c.flags}
		defer conn.Close()
		if err := conn.connect(); (err != nil) != c.wantErr {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
