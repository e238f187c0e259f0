package rediskeys

import "strings"

// Kind specifies how the value of a key is read.
type Kind int

const (
	Set Kind = iota
	SortedSet
	Hash
	Bitmap  // a string whose set bits are the members
	Counter // a string that holds an integer
)

// Pattern matches keys that consist of Prefix, an ID and Suffix.
type Pattern struct {
	Kind           Kind
	Prefix, Suffix string
	// AnyText allows IDs that are not decimal numbers.
	AnyText bool
}

// id returns the ID in key, and whether the key matches the pattern.
func (p *Pattern) id(key string) (string, bool) {
	if len(key) <= len(p.Prefix)+len(p.Suffix) || !strings.HasPrefix(key, p.Prefix) ||
		!strings.HasSuffix(key, p.Suffix) {
		return "", false
	}
	id := key[len(p.Prefix) : len(key)-len(p.Suffix)]
	return id, p.AnyText || strings.Trim(id, "0123456789") == ""
}

// glob returns the pattern as a SCAN MATCH argument.
func (p *Pattern) glob() string {
	literal := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`, `^`, `\^`)
	return literal.Replace(p.Prefix) + "*" + literal.Replace(p.Suffix)
}
