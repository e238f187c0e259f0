package auth

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Limits of keys. With them the text of all keys fits the catalog.
const (
	// MaxKeys bounds the keys of a cluster: one for each program that uses it, not for each
	// of its users.
	MaxKeys = 1000
	// MaxNameLen is that of a key's name, in bytes.
	MaxNameLen = 64
	// MaxTypes bounds the edge types that a key may be limited to.
	MaxTypes = 16
	maxType  = 64
)

// Key is an API key as the catalog keeps it: what it allows, and not its secret.
type Key struct {
	ID      string   `json:"id"`
	Name    string   `json:"name"`
	Role    Role     `json:"role"`
	Types   []string `json:"types,omitempty"` // edge types that it is limited to; none: no limit
	Rate    uint32   `json:"rate,omitempty"`  // calls a second on each node; 0: any number
	Created int64    `json:"created"`         // Unix time in seconds
	// Hash is the SHA-256 of the secret. A slow hash, as of passwords, would protect what
	// people choose; these are 128 random bits, which nobody finds by trying.
	Hash []byte `json:"hash"`
}

// Secrets look like liana_k7f3zq2m_<26 letters and digits>: scanners of leaked secrets know
// them by their beginning, and the id between says which key to revoke.
const prefix = "liana_"

const idLength = 8

// ValidID reports whether id consists of 8 lowercase letters or digits.
func ValidID(id string) bool {
	return len(id) == idLength && strings.Trim(id, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
}

// GenerateKey returns k with a new id and secret.
func GenerateKey(k Key) (made Key, secret string) {
	k.ID = strings.ToLower(rand.Text()[:idLength])
	secret = prefix + k.ID + "_" + rand.Text()
	k.Hash = hash(secret)
	return k, secret
}

func hash(secret string) []byte {
	sum := sha256.Sum256([]byte(secret))
	return sum[:]
}

// KeyID is the id within a secret; "" where it is none.
func KeyID(secret string) string {
	rest, ours := strings.CutPrefix(secret, prefix)
	id, _, whole := strings.Cut(rest, "_")
	if !ours || !whole {
		return ""
	}
	return id
}

// Secrets where something else belongs: an API key, or a password in a URL.
var (
	strayKey      = regexp.MustCompile(prefix + `([0-9A-Za-z]+)_[0-9A-Za-z]+`)
	strayPassword = regexp.MustCompile(`(://[^\s/:]*):\S*@`)
	// Inside a quoted string, a password can also contain spaces.
	quotedPassword = regexp.MustCompile(`("[\w+.:-]+://[^\s"/:]*):(?:[^"\\]|\\.)*@`)
	// MySQL data source names have no scheme: user:password@tcp(host)/database.
	dsnPassword = regexp.MustCompile(`:[^\s"](?:[^"\\\n]|\\.)*@(tcp|unix)\(`)
	// The end of a parameter is unknown, so the rest of the quoted string or line is removed.
	parameterPassword = regexp.MustCompile(`(?i)((?:password|passwd|pwd)=)(?:[^"\\\n]|\\.)+`)
)

// Redact takes API keys and the passwords of URLs out of a text. People put them where something
// else belongs, and what is refused is then told in errors and logs.
func Redact(text string) string {
	text = strayKey.ReplaceAllString(text, prefix+"${1}_…")
	text = parameterPassword.ReplaceAllString(text, "${1}…")
	text = quotedPassword.ReplaceAllString(text, "${1}:…@")
	text = dsnPassword.ReplaceAllString(text, ":…@${1}(")
	return strayPassword.ReplaceAllString(text, "${1}:…@")
}

// SecretFromHeader is the secret in an Authorization header: of the scheme Bearer, or the password of
// Basic, which is what browsers and profilers can send. Of another scheme it is the header,
// which is no key.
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
		return fmt.Errorf("id of %d bytes (allowed: 1 to %d)", len(k.ID), MaxNameLen)
	case k.Name == "" || len(k.Name) > MaxNameLen || !utf8.ValidString(k.Name) || strings.ContainsFunc(k.Name, func(r rune) bool { return r < ' ' }):
		return fmt.Errorf("name %.80q (allowed: 1 to %d bytes of text in one line)", k.Name, MaxNameLen)
	case k.Role < Read || k.Role > Admin:
		return fmt.Errorf("%v (allowed: read, write, admin)", k.Role)
	case len(k.Types) > MaxTypes:
		return fmt.Errorf("%d edge types (allowed: 0 to %d)", len(k.Types), MaxTypes)
	case len(k.Types) > 0 && k.Role == Admin:
		return errors.New("a key with the role admin cannot be limited to edge types")
	case len(k.Hash) != sha256.Size:
		return fmt.Errorf("hash of %d bytes", len(k.Hash))
	}
	for _, t := range k.Types {
		if t == "" || len(t) > maxType {
			return fmt.Errorf("edge type %.80q (allowed: names of 1 to %d bytes)", t, maxType)
		}
	}
	return nil
}

// set is the text of all keys.
type set struct {
	Keys []Key `json:"keys"`
}

// Encode returns the text of keys for the catalog, or says what cannot be in it.
func Encode(keys []Key) ([]byte, error) {
	if err := validate(keys); err != nil {
		return nil, err
	}
	return json.Marshal(set{keys})
}

// Parse reads what Encode wrote. A part that it does not know is an error: it may be a
// limit.
func Parse(text []byte) ([]Key, error) {
	if len(text) == 0 {
		return nil, nil
	}
	var s set
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&s); err != nil {
		return nil, fmt.Errorf("API keys: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("API keys: more follows after them")
	}
	return s.Keys, validate(s.Keys)
}

func validate(keys []Key) error {
	if len(keys) > MaxKeys {
		return fmt.Errorf("%d API keys (allowed: %d)", len(keys), MaxKeys)
	}
	met := make(map[string]bool, len(keys))
	for i := range keys {
		k := &keys[i]
		if err := k.validate(); err != nil {
			return fmt.Errorf("API key %.80q: %w", k.ID, err)
		}
		if met[k.ID] {
			return fmt.Errorf("API key %s is there twice", k.ID)
		}
		met[k.ID] = true
	}
	return nil
}
