package migrate

import (
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// PasswordEnv is the environment variable with the password of a source.
const PasswordEnv = "LIANA_SOURCE_PASSWORD"

// Credentials say how another system is reached.
type Credentials struct {
	PasswordFile string
}

// passwordParameter matches a password among the parameters of a URL, whatever separates them.
var passwordParameter = regexp.MustCompile(`(?i)(password|passwd|pwd)=`)

// parseURL reads the URL of a source and finds its password. One inside of the URL is
// refused: others on the machine can read command lines.
func (c *Credentials) parseURL(scheme, text string) (u *url.URL, password string, err error) {
	u, err = url.Parse(text)
	if err != nil || u.Opaque != "" || u.Host == "" && u.RawQuery == "" || !strings.HasPrefix(u.Scheme, scheme) {
		// The text may hold a password: it is not shown.
		return nil, "", cli.Usagef("URL: want %s://user@host:port/…", scheme)
	}
	if _, has := u.User.Password(); has || passwordParameter.MatchString(text) || u.Query().Has("password") || u.Query().Has("sslpassword") {
		return nil, "", cli.Usagef("URL: a password on the command line can be read by others: give it in %s or --password-file", PasswordEnv)
	}
	// A "/", "?" or "#" in a password ends the authority early. The parser then finds no password,
	// and the drivers would quote its parts as the port, the database or a parameter.
	_, rest, _ := strings.Cut(text, "//")
	if end := strings.IndexAny(rest, "/?#"); end >= 0 && strings.Contains(rest[end:], "@") {
		return nil, "", cli.Usagef("URL: it seems to contain a password: give that in %s or --password-file, and write any other @ after the host as %%40", PasswordEnv)
	}
	if c.PasswordFile == "" {
		return u, os.Getenv(PasswordEnv), nil
	}
	secret, err := os.ReadFile(c.PasswordFile)
	if err != nil {
		return nil, "", fmt.Errorf("reading the password: %w", err)
	}
	return u, strings.TrimRight(string(secret), "\r\n"), nil
}
