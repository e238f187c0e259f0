package client

import (
	"slices"
	"strings"
	"sync"
)

// See "Sessions" in clients/README.md.
const (
	emptyToken     = "."
	tokenSeparator = "."
	omittedTokens  = "~"
	maxTokenBytes  = 3000
)

// tokenList holds the consistency tokens of a session. The zero value is an empty session.
//
// The token in a response covers those of its request, so it replaces them. The tokens of concurrent calls
// stay side by side until the server merges them in the next call.
type tokenList struct {
	mu      sync.Mutex
	version uint64
	entries []tokenEntry
	joined  string
	first   [1]tokenEntry // the initial memory of entries
}

type tokenEntry struct {
	version uint64 // the version of the list that first had the token
	token   string
}

// start gives a new list its only token.
func (l *tokenList) start(token string) {
	l.version = 1
	l.entries = append(l.first[:0], tokenEntry{l.version, token})
	l.joined = token
}

// current returns the token to send with a call, and the version to pass to replace or discard afterward.
func (l *tokenList) current() (token string, version uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.joined, l.version
}

// replace records a received token in place of the tokens that were sent. An empty token changes nothing.
func (l *tokenList) replace(sent uint64, received string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if received == "" || received == l.joined {
		return // Reads often return the token that they were sent.
	}
	l.replaceLocked(sent, received)
}

// add records the token of a watch. Even if the list has it already, no call that is in flight can then replace it.
func (l *tokenList) add(token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replaceLocked(0, token)
}

func (l *tokenList) replaceLocked(sent uint64, received string) {
	l.version++
	covered := func(e tokenEntry) bool { return e.version <= sent || e.token == received }
	l.entries = slices.DeleteFunc(l.entries, covered)
	l.entries = append(l.entries, tokenEntry{l.version, received})
	l.joinLocked()
	if len(l.joined) > maxTokenBytes {
		l.joined = received + tokenSeparator + omittedTokens
		l.entries = []tokenEntry{{l.version, l.joined}}
	}
}

// discard forgets the tokens that were sent, and keeps those that have been received since.
func (l *tokenList) discard(sent uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = slices.DeleteFunc(l.entries, func(e tokenEntry) bool { return e.version <= sent })
	l.joinLocked()
}

func (l *tokenList) joinLocked() {
	if len(l.entries) == 1 {
		l.joined = l.entries[0].token
		return
	}
	tokens := convert(l.entries, func(e tokenEntry) string { return e.token })
	l.joined = strings.Join(tokens, tokenSeparator)
}

// isTokenText reports whether text is safe to send as a token and to store in a cookie.
func isTokenText(text string) bool {
	for _, c := range []byte(text) {
		if !tokenAlphabet[c] {
			return false
		}
	}
	return len(text) <= maxTokenBytes
}

var tokenAlphabet = func() (set [256]bool) {
	for _, c := range []byte("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_.~") {
		set[c] = true
	}
	return set
}()

// isInvalidToken reports whether the server rejected a call because it could not parse the session's token.
func isInvalidToken(err error) bool {
	e, ok := asError(err)
	if !ok || !e.Is(ErrInvalid) {
		return false
	}
	field := e.Metadata["field"]
	return field == "token" || field == "consistency.token"
}
