package rediskeys

import "strings"

// Kind is a type of values of Redis, or how a string is read.
type Kind int

const (
	Set Kind = iota
	SortedSet
	Hash
	Bitmap  // a string whose set bits are the members
	Counter // a string that is a number
)

// Pattern says which keys are read, and how.
type Pattern struct {
	Kind Kind
	// What stands in a key before and behind its id.
	Prefix, Suffix string
	// The id may be any text, not only digits.
	AnyText bool
}

// id returns what stands in the place of a key's id.
func (p *Pattern) id(key string) (string, bool) {
	if len(key) <= len(p.Prefix)+len(p.Suffix) || !strings.HasPrefix(key, p.Prefix) || !strings.HasSuffix(key, p.Suffix) {
		return "", false
	}
	id := key[len(p.Prefix) : len(key)-len(p.Suffix)]
	return id, p.AnyText || strings.Trim(id, "0123456789") == ""
}

// glob is the filter that the server applies.
func (p *Pattern) glob() string {
	literal := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`, `^`, `\^`)
	return literal.Replace(p.Prefix) + "*" + literal.Replace(p.Suffix)
}
