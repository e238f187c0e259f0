package consistency

import (
	"slices"
	"sync"
)

// A Tracker holds the token of a client session whose calls may run concurrently. The zero value is
// an empty session.
//
// Merging every response into one token would bring back the entries that the server has compacted.
// A Tracker instead lets each response replace the tokens that its request carried, and merges only
// the responses of calls that overlapped.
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
}

// maxParts limits the responses that a Tracker stores separately.
const maxParts = 16

// Token returns the token to send with a call, and the version to pass to Update afterward.
func (t *Tracker) Token() (string, Version) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text, t.version
}

// Update records the token of a response. sent is the version of the token in the request, or 0 if
// received comes from elsewhere, such as a cookie. An empty or malformed token changes nothing.
func (t *Tracker) Update(sent Version, received string) error {
	token, err := Parse(received)
	if token == nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if received == t.text {
		return nil
	}
	t.version++
	t.parts = append(t.parts, part{t.version, token})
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
	var union Token
	for _, p := range t.parts {
		union.Merge(p.token)
	}
	t.text = union.Encode()
	if len(t.parts) > maxParts {
		t.parts[0].token.Merge(t.parts[1].token)
		t.parts[1].token = t.parts[0].token
		t.parts = slices.Delete(t.parts, 0, 1)
	}
}
