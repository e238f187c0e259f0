package datasource

import (
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// PasswordEnv is the environment variable that holds the password of a source.
const PasswordEnv = "LIANA_SOURCE_PASSWORD"

// Credentials specifies where to read the source database's password: from PasswordFile if it is
// set, and otherwise from the environment variable named by PasswordEnv.
type Credentials struct {
	PasswordFile string
}

// passwordParameter matches a password parameter anywhere in a URL, regardless of the separator before it.
var passwordParameter = regexp.MustCompile(`(?i)(password|passwd|pwd)=`)

// isServerURL reports whether u has the scheme and can name a server, either as its host or in a parameter.
func isServerURL(u *url.URL, scheme string) bool {
	if u.Opaque != "" || !strings.HasPrefix(u.Scheme, scheme) {
		return false
	}
	return u.Host != "" || u.RawQuery != ""
}

// ParseURL parses a source URL and loads the password. It rejects a URL that contains a password,
// because other users can read command lines, and migration files end up in version control.
func (c *Credentials) ParseURL(scheme, text string) (u *url.URL, password string, err error) {
	u, err = url.Parse(text)
	if err != nil || !isServerURL(u, scheme) {
		// Do not echo the URL, which may contain a password.
		return nil, "", cli.Usagef("URL: want %s://user@host:port/database", scheme)
	}

	_, hasPassword := u.User.Password()
	if hasPassword || passwordParameter.MatchString(text) || u.Query().Has("password") || u.Query().Has("sslpassword") {
		return nil, "", cli.Usagef("URL: must not contain a password, because other users may read it; "+
			"use %s or a password file", PasswordEnv)
	}

	// If a password contains "/", "?" or "#", url.Parse mistakes parts of it for the port, the
	// database or a parameter. Reject such a URL, because driver errors would print those parts.
	_, rest, _ := strings.Cut(text, "//")
	if end := strings.IndexAny(rest, "/?#"); end >= 0 && strings.Contains(rest[end:], "@") {
		return nil, "", cli.Usagef("URL: appears to contain a password; use %s or a password file, "+
			"and write any other @ after the host as %%40", PasswordEnv)
	}

	password, err = c.Password()
	return u, password, err
}

// Password reads PasswordFile if it is set, and otherwise the environment variable PasswordEnv.
func (c *Credentials) Password() (string, error) {
	if c.PasswordFile == "" {
		return os.Getenv(PasswordEnv), nil
	}
	secret, err := cli.ReadText(c.PasswordFile)
	if err != nil {
		return "", fmt.Errorf("reading the password: %w", err)
	}
	return strings.TrimRight(string(secret), "\r\n"), nil
}
