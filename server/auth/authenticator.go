package auth

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/time/rate"

	"github.com/lianadb/liana/kv/stripe"
)

// These errors reject a request. They may be wrapped; use errors.Is.
var (
	// ErrMissingKey means that a key is required but the request has none.
	ErrMissingKey = errors.New("request has no API key")
	// ErrNotLocal means that a remote client contacted a cluster that has no keys.
	ErrNotLocal = errors.New("this cluster has no API keys yet and accepts only local connections; " +
		"create the first key on one of its nodes: liana key create NAME --role admin")
	// ErrInvalidKey means that the key is unknown or revoked.
	ErrInvalidKey = errors.New("API key is unknown or was revoked")
	// ErrForbidden means that the key's role or edge types do not permit the request.
	ErrForbidden = errors.New("API key does not allow this request")
	// ErrRateLimited means that the key exceeded its rate limit.
	ErrRateLimited = errors.New("API key exceeded its rate limit")
)

// Authenticator identifies clients by the secrets of their API keys. It is safe for concurrent use.
type Authenticator struct {
	insecure  bool
	nodeAdmin *Caller // nil unless SetAdminSecret was called
	keyring   atomic.Pointer[keyring]
	updateMu  sync.Mutex
	restored  atomic.Bool
}

// keyring is one immutable version of the key set.
type keyring struct {
	version uint64
	keys    []Key
	encoded []byte
	callers map[string]*Caller // by key ID
	// anonymous is the identity given to clients without an API key. It is nil if a key is required.
	anonymous *Caller
}

// NewAuthenticator returns an Authenticator without keys. Until it has keys, local clients have the
// admin role. If insecure is true, so do remote clients.
func NewAuthenticator(insecure bool) *Authenticator {
	a := &Authenticator{insecure: insecure}
	a.keyring.Store(&keyring{anonymous: newCaller(Key{Role: Admin})})
	return a
}

// MinAdminSecretLen is the minimum length of a secret for SetAdminSecret, in bytes.
const MinAdminSecretLen = 32

// SetAdminSecret adds an admin secret that is valid only on this node, so that an operator can
// recover from lost keys. It disables anonymous access and must be called before any other method.
func (a *Authenticator) SetAdminSecret(secret string) {
	a.nodeAdmin = newCaller(Key{ID: "own", Name: "admin_key_file", Role: Admin, Hash: hash(secret)})
	a.keyring.Store(&keyring{})
}

// UpdateKeys replaces the API keys if version is newer than the current version. encoded must be
// the output of Encode. If it cannot be parsed, all keys are revoked, because there is no way to
// know which are still valid.
func (a *Authenticator) UpdateKeys(version uint64, encoded []byte) error {
	a.updateMu.Lock()
	defer a.updateMu.Unlock()

	old := a.keyring.Load()
	if version <= old.version {
		return nil
	}

	keys, err := Parse(encoded)
	next := &keyring{version: version, keys: keys, encoded: encoded, callers: make(map[string]*Caller, len(keys))}
	if err != nil {
		next.keys = nil
	}

	for _, k := range next.keys {
		c := old.callers[k.ID]
		if c == nil || !reflect.DeepEqual(c.key, k) {
			c = newCaller(k) // Only a new or changed key gets a new Caller and rate limiter.
		}
		next.callers[k.ID] = c
	}

	if len(keys) == 0 && err == nil && a.nodeAdmin == nil {
		next.anonymous = old.anonymous
		if next.anonymous == nil {
			next.anonymous = newCaller(Key{Role: Admin})
		}
	}

	a.keyring.Store(next)
	for id, c := range old.callers { // any order: callers are independent
		c.revoked.Store(next.callers[id] != c)
	}
	if old.anonymous != nil {
		old.anonymous.revoked.Store(next.anonymous == nil)
	}

	return err
}

// Keys returns the current keys. The slice must not be modified.
func (a *Authenticator) Keys() []Key { return a.keyring.Load().keys }

// EncodedKeys returns the current KeySet as UpdateKeys has received it. The slice must not be modified.
func (a *Authenticator) EncodedKeys() []byte { return a.keyring.Load().encoded }

// MarkRestored records that UpdateKeys has received the keys of the restore that created the cluster, if one did.
func (a *Authenticator) MarkRestored() { a.restored.Store(true) }

// IsRestored reports whether MarkRestored has been called.
func (a *Authenticator) IsRestored() bool { return a.restored.Load() }

// Usage counts the requests of one API key on this node.
type Usage struct {
	Requests    uint64
	RateLimited uint64 // the part of Requests that exceeded the key's rate limit
}

// Usage returns the totals of each current caller by Caller.String. They restart at 0 if a key changes.
func (a *Authenticator) Usage() map[string]Usage {
	r := a.keyring.Load()
	callers := []*Caller{r.anonymous, a.nodeAdmin}
	for _, k := range r.keys {
		callers = append(callers, r.callers[k.ID])
	}
	usage := map[string]Usage{}
	for _, c := range callers {
		if c != nil {
			usage[c.String()] = Usage{RateLimited: c.rateLimited.Load(), Requests: uint64(c.requests.Load())}
		}
	}
	return usage
}

// AllowsAnonymous reports whether local clients can connect without a key.
func (a *Authenticator) AllowsAnonymous() bool { return a.keyring.Load().anonymous != nil }

// Authenticate returns the caller for secret, which is empty if the client sent none. It calls
// isLocal only if the result depends on whether the client is on this machine.
func (a *Authenticator) Authenticate(secret string, isLocal func() bool) (*Caller, error) {
	r := a.keyring.Load()
	switch {
	case r.anonymous != nil && (a.insecure || isLocal()):
		return r.anonymous, nil
	case r.anonymous != nil:
		return nil, ErrNotLocal
	case secret == "":
		return nil, ErrMissingKey
	}
	if c := r.callers[KeyID(secret)]; c != nil && c.matchesSecret(secret) {
		return c, nil
	}
	if a.nodeAdmin != nil && a.nodeAdmin.matchesSecret(secret) {
		return a.nodeAdmin, nil
	}
	return nil, ErrInvalidKey
}

// Caller is an authenticated identity. All connections with the same key share one Caller.
type Caller struct {
	key     Key
	limiter *rate.Limiter // nil if the key has no rate limit
	revoked atomic.Bool

	requests    stripe.Counter
	rateLimited atomic.Uint64
}

func newCaller(k Key) *Caller {
	c := &Caller{key: k}
	if k.Rate > 0 {
		c.limiter = rate.NewLimiter(rate.Limit(k.Rate), int(k.Rate)) // the burst is one second's worth of requests
	}
	return c
}

func (c *Caller) matchesSecret(secret string) bool {
	sum := sha256.Sum256([]byte(secret))
	return subtle.ConstantTimeCompare(sum[:], c.key.Hash) == 1
}

// String identifies the caller in logs, jobs and metrics. c is nil for a client that has not authenticated.
func (c *Caller) String() string {
	if c == nil {
		return "unauthenticated"
	}
	if c.key.ID == "" {
		return "anonymous"
	}
	return c.key.Name + " (" + c.key.ID + ")"
}

// Role returns the role of the caller's key.
func (c *Caller) Role() Role { return c.key.Role }

// CheckRole returns ErrForbidden unless the caller's role includes r.
func (c *Caller) CheckRole(r Role) error {
	if !c.key.Role.Includes(r) {
		return fmt.Errorf("%w: key %s has the role %v, but %v is required", ErrForbidden, c, c.key.Role, r)
	}
	return nil
}

// CheckActive returns an error if the caller's access was revoked after it authenticated.
func (c *Caller) CheckActive() error {
	switch {
	case !c.revoked.Load():
		return nil
	case c.key.ID == "":
		return ErrMissingKey
	}
	return ErrInvalidKey
}

// AdmitRequest calls CheckActive and counts one request against the rate limit.
func (c *Caller) AdmitRequest() error {
	if err := c.CheckActive(); err != nil {
		return err
	}
	c.requests.Add(1)
	if c.limiter != nil && !c.limiter.Allow() {
		c.rateLimited.Add(1)
		return fmt.Errorf("%w (allowed: %d requests per second on each node)", ErrRateLimited, c.key.Rate)
	}
	return nil
}

// HasKey reports whether the caller has sent an API key. It need not if the cluster has none.
func (c *Caller) HasKey() bool { return c.key.ID != "" }

// HasRateLimit reports whether AdmitRequest limits the caller's requests.
func (c *Caller) HasRateLimit() bool { return c.limiter != nil }

// HasTypeRestriction reports whether the key is restricted to certain edge types.
func (c *Caller) HasTypeRestriction() bool { return len(c.key.Grants) > 0 }

// CheckEdgeTypes checks a request from a caller whose key is restricted to certain edge types. It
// returns ErrForbidden unless the key allows all the given types. An empty list means that the
// request is not limited to any edge type, so it is also forbidden.
func (c *Caller) CheckEdgeTypes(types []string, nameOf NameFunc) error {
	forbid := func(reason string) error {
		return fmt.Errorf("%w: key %s is limited to the edge types %s, but the request %s",
			ErrForbidden, c, strings.Join(c.key.EdgeTypes(nameOf), ", "), reason)
	}
	if len(types) == 0 {
		return forbid("accesses other data")
	}
	for _, t := range types {
		if t == "" || !slices.ContainsFunc(c.key.Grants, func(g Grant) bool { return nameOf(g.Identity) == t }) {
			return forbid(fmt.Sprintf("uses %.64q", t))
		}
	}
	return nil
}

// IsLoopback reports whether host is "localhost" or a loopback IP address.
func IsLoopback(host string) bool {
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// IsLocal reports whether a connection comes from this machine: its remote IP address is a loopback
// address or equals its local address.
func IsLocal(remoteAddr, localAddr net.Addr) bool {
	r, ok := remoteAddr.(*net.TCPAddr)
	if !ok {
		return false
	}
	if r.IP.IsLoopback() {
		return true
	}
	l, ok := localAddr.(*net.TCPAddr)
	return ok && l.IP.Equal(r.IP)
}
