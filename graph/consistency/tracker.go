package consistency

import (
	"slices"
	"strings"
	"sync"
)

// A Tracker holds the consistency token of a client session whose calls may run concurrently. The
// zero value is an empty session.
//
// The server compacts the tokens that it returns, and merging them with older tokens would undo
// that. The token in a response therefore replaces the one sent in its request. Only tokens from
// concurrent calls are merged.
type Tracker struct {
	mu      sync.Mutex
	version Version
	parts   []part
	text    string // the encoded union of parts
}

// A Version identifies a state of a Tracker. The zero Version is the empty session.
type Version uint64

type part struct {
	added Version
	token *Token
	text  string // the encoded token, or "" if it is unknown
}

// maxParts limits the number of response tokens that a Tracker keeps unmerged.
const maxParts = 16

// Token returns the token to send with a call, and the version to pass to Update afterward.
func (t *Tracker) Token() (string, Version) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text, t.version
}

// Update records a token received in a response. sent is the Version that Token returned for the request,
// or 0 if the new token came from elsewhere, such as a cookie. An empty or malformed token changes nothing.
func (t *Tracker) Update(sent Version, received string) error {
	if current, _ := t.Token(); received == current {
		return nil // Reads often return the token that they were sent.
	}
	token, err := Parse(received)
	if token == nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.version++
	t.parts = append(t.parts, part{t.version, token, strings.TrimSpace(received)})
	t.dropThrough(min(sent, t.version-1))
	return nil
}

// Discard forgets the token with the given version, for example because it predates a restore. It
// keeps the tokens that were received since.
func (t *Tracker) Discard(sent Version) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropThrough(sent)
}

func (t *Tracker) dropThrough(v Version) {
	t.parts = slices.DeleteFunc(t.parts, func(p part) bool { return p.added <= v })
	if len(t.parts) == 0 {
		t.text = ""
		return
	}
	if t.text = t.parts[0].text; len(t.parts) == 1 && t.text != "" {
		return
	}
	var union Token
	for _, p := range t.parts {
		union.Merge(p.token)
	}
	t.text = union.Encode()
	if len(t.parts) > maxParts {
		t.parts[0].token.Merge(t.parts[1].token)
		t.parts[1].token, t.parts[1].text = t.parts[0].token, ""
		t.parts = slices.Delete(t.parts, 0, 1)
	}
}
