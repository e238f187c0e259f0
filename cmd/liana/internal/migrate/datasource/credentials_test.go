package datasource

import (
	"strings"
	"testing"
)

func TestPasswordsInURLsAreRejected(t *testing.T) {
	for _, url := range []string{
		"postgres://a:secret@h/d", "postgres://a@h/d?password=secret", "postgres://a@h/d?sslpassword=secret",
	} {
		_, _, err := new(Credentials).ParseURL("postgres", url)
		if err == nil || !strings.Contains(err.Error(), PasswordEnv) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v", url, err)
		}
	}
}
