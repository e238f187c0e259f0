package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// These limits ensure that all API keys together fit in the cluster's metadata store (the catalog).
const (
	// MaxKeys limits the keys of a cluster. Keys are meant for applications, not for end users.
	MaxKeys = 1000
	// MaxNameLen is the maximum length of a key name, in bytes.
	MaxNameLen = 64
	// MaxTypes is the maximum length of Key.Grants.
	MaxTypes   = 16
	maxTypeLen = 64
)

// Key is an API key as stored in the catalog. It does not contain the secret.
type Key struct {
	ID      string  `json:"id"`
	Name    string  `json:"name"`
	Role    Role    `json:"role"`
	Grants  []Grant `json:"grants,omitempty"` // allowed edge types; empty means unrestricted
	Rate    uint32  `json:"rate,omitempty"`   // requests per second on each node; 0 means unlimited
	Created int64   `json:"created"`          // Unix time in seconds
	// Hash is the SHA-256 of the secret. Secrets have 128 random bits and cannot be guessed, so a
	// slow password hash is unnecessary.
	Hash []byte `json:"hash"`
}

// A Grant gives a key access to one edge type. It refers to the type by identity, so it follows a
// rename, and never applies to another type that gets the same name or numeric ID.
type Grant struct {
	Identity uint64 `json:"identity"`
	Name     string `json:"name"` // the type's name when the key was created; only for display
}

// A NameFunc returns the current name of the edge type with the given identity, or "" if the schema
// no longer has that type.
type NameFunc func(identity uint64) string

// EdgeTypes describes k.Grants for people. It marks the grants whose types no longer exist.
func (k Key) EdgeTypes(nameOf NameFunc) []string {
	names := make([]string, len(k.Grants))
	for i, g := range k.Grants {
		if names[i] = nameOf(g.Identity); names[i] == "" {
			names[i] = g.Name + " (revoked)"
		}
	}
	return names
}

// A secret has the form liana_<key ID>_<26 letters and digits>. The prefix lets secret scanners
// recognize a leak, and the ID shows which key to revoke.
const secretPrefix = "liana_"

const idLength = 8

// ValidID reports whether id consists of 8 lowercase letters or digits.
func ValidID(id string) bool {
	return len(id) == idLength && strings.Trim(id, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
}

// GenerateKey returns k with a random ID and the hash of a new secret, along with that secret.
func GenerateKey(k Key) (key Key, secret string) {
	secret = secretPrefix + strings.ToLower(rand.Text()[:idLength]) + "_" + rand.Text()
	return k.WithSecret(secret), secret
}

// WithSecret returns k with the ID and the hash of a secret. The ID is empty if the secret is malformed.
func (k Key) WithSecret(secret string) Key {
	k.ID = KeyID(secret)
	k.Hash = hash(secret)
	return k
}

func hash(secret string) []byte {
	sum := sha256.Sum256([]byte(secret))
	return sum[:]
}

// KeyID returns the key ID in a secret, or "" if the secret is malformed.
func KeyID(secret string) string {
	rest, hasPrefix := strings.CutPrefix(secret, secretPrefix)
	id, _, hasID := strings.Cut(rest, "_")
	if !hasPrefix || !hasID {
		return ""
	}
	return id
}

// These patterns match the secrets that Redact removes.
var (
	apiKeySecret = regexp.MustCompile(secretPrefix + `([0-9A-Za-z]+)_[0-9A-Za-z]+`)
	urlPassword  = regexp.MustCompile(`(://[^\s/:]*):\S*@`)
	// Inside a quoted string, a password can also contain spaces.
	quotedPassword = regexp.MustCompile(`("[\w+.:-]+://[^\s"/:]*):(?:[^"\\]|\\.)*@`)
	// MySQL data source names have no scheme: user:password@tcp(host)/database.
	dsnPassword = regexp.MustCompile(`:[^\s"](?:[^"\\\n]|\\.)*@(tcp|unix)\(`)
	// The end of the value in password=value cannot be detected reliably, so the rest of the quoted
	// string or line is redacted.
	parameterPassword = regexp.MustCompile(`(?i)((?:password|passwd|pwd)=)(?:[^"\\\n]|\\.)+`)
)

// Redact removes API keys and connection passwords from text. Users sometimes put a secret in the
// wrong argument, which errors and logs would then repeat.
func Redact(text string) string {
	text = apiKeySecret.ReplaceAllString(text, secretPrefix+"${1}_…")
	text = parameterPassword.ReplaceAllString(text, "${1}…")
	text = quotedPassword.ReplaceAllString(text, "${1}:…@")
	text = dsnPassword.ReplaceAllString(text, ":…@${1}(")
	return urlPassword.ReplaceAllString(text, "${1}:…@")
}

// SecretFromHeader returns the Bearer token or Basic password in an Authorization header. Basic is
// supported for browsers and profilers. Any other header is returned unchanged.
func SecretFromHeader(header string) string {
	scheme, rest, found := strings.Cut(header, " ")
	switch {
	case found && strings.EqualFold(scheme, "Bearer"):
		return strings.TrimSpace(rest)
	case found && strings.EqualFold(scheme, "Basic"):
		if pair, err := base64.StdEncoding.DecodeString(strings.TrimSpace(rest)); err == nil {
			_, password, _ := strings.Cut(string(pair), ":")
			return password
		}
	}
	return header
}

func (k *Key) validate() error {
	switch {
	case k.ID == "" || len(k.ID) > MaxNameLen:
		return fmt.Errorf("key ID has %d bytes (allowed: 1 to %d)", len(k.ID), MaxNameLen)
	case k.Name == "" || len(k.Name) > MaxNameLen || !utf8.ValidString(k.Name) ||
		strings.ContainsFunc(k.Name, func(r rune) bool { return r < ' ' }):
		return fmt.Errorf("invalid name %.80q (allowed: 1 to %d bytes of text on one line)", k.Name, MaxNameLen)
	case k.Role == None || k.Role > Admin:
		return fmt.Errorf("invalid role %v (allowed: metrics, read, write, backup, admin)", k.Role)
	case len(k.Grants) > MaxTypes:
		return fmt.Errorf("the key is restricted to %d edge types (allowed: 0 to %d)", len(k.Grants), MaxTypes)
	case len(k.Grants) > 0 && k.Role != Read && k.Role != Write:
		return fmt.Errorf("a key with the role %v cannot be limited to edge types", k.Role)
	case len(k.Hash) != sha256.Size:
		return fmt.Errorf("SHA-256 hash of the secret has %d bytes, want 32", len(k.Hash))
	}

	for _, g := range k.Grants {
		if g.Name == "" || len(g.Name) > maxTypeLen {
			return fmt.Errorf("invalid edge type %.80q (allowed: names of 1 to %d bytes)", g.Name, maxTypeLen)
		}
	}
	return nil
}

func validate(keys []Key) error {
	if len(keys) > MaxKeys {
		return fmt.Errorf("too many API keys: %d (allowed: %d)", len(keys), MaxKeys)
	}
	seen := make(map[string]bool, len(keys))
	for i := range keys {
		k := &keys[i]
		if err := k.validate(); err != nil {
			return fmt.Errorf("API key %.80q: %w", k.ID, err)
		}
		if seen[k.ID] {
			return fmt.Errorf("duplicate API key %s", k.ID)
		}
		seen[k.ID] = true
	}
	return nil
}
