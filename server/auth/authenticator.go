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
)

// Why somebody is refused. They are wrapped; test with errors.Is.
var (
	// ErrMissingKey: the cluster has API keys, and the call none.
	ErrMissingKey = errors.New("the call has no API key")
	// ErrNotLocal: without keys a node answers its own machine only.
	ErrNotLocal = errors.New("this cluster has no API keys yet and answers only programs on its nodes' own machines; " +
		"make the first key there: liana auth create-key NAME --role admin")
	// ErrInvalidKey: nobody has this key, or not any more.
	ErrInvalidKey = errors.New("the API key is not known here, or was revoked")
	// ErrForbidden: the key does not allow it.
	ErrForbidden = errors.New("the API key does not allow this")
	// ErrRateLimited: the key has a limit of calls a second.
	ErrRateLimited = errors.New("too many calls with this API key")
)

// Authenticator says who calls. It follows the keys of the cluster; who came with a key that was
// revoked since is refused at the next request, also on a connection that is open.
type Authenticator struct {
	insecure bool
	own      *Caller // see Trust; nil: none
	ring     atomic.Pointer[ring]
	adopting sync.Mutex
}

// ring is the keys at one time.
type ring struct {
	version uint64
	keys    []Key
	callers map[string]*Caller // by id
	// anyone is who comes without a key; nil once there are keys.
	anyone *Caller
}

// NewAuthenticator returns a guard that knows no keys. Until there are any, whoever is on the same
// machine may do everything, and with insecure all others as well.
func NewAuthenticator(insecure bool) *Authenticator {
	g := &Authenticator{insecure: insecure}
	g.ring.Store(&ring{anyone: newCaller(Key{Role: Admin})})
	return g
}

// MinAdminSecretLen is the least length of a secret for Trust.
const MinAdminSecretLen = 32

// SetAdminSecret lets in, as an admin, who has a secret that is no key of the cluster: it is this
// node's alone, for the day on which the keys are lost. It is called before anybody comes.
func (g *Authenticator) SetAdminSecret(secret string) {
	g.own = newCaller(Key{ID: "own", Name: "admin_key_file", Role: Admin, Hash: hash(secret)})
	g.ring.Store(&ring{})
}

// UpdateKeys puts the keys of a text in the place of those before, unless it has had a text of this
// version, or a newer one. A text that cannot be read leaves nobody in: it may take a key away.
func (g *Authenticator) UpdateKeys(version uint64, text []byte) error {
	g.adopting.Lock()
	defer g.adopting.Unlock()
	old := g.ring.Load()
	if version <= old.version {
		return nil
	}
	keys, err := Parse(text)
	next := &ring{version: version, keys: keys, callers: make(map[string]*Caller, len(keys))}
	if err != nil {
		next.keys = nil
	}
	for _, k := range next.keys {
		c := old.callers[k.ID]
		if c == nil || !reflect.DeepEqual(c.key, k) {
			c = newCaller(k) // else it goes on, with what it has used of its rate
		}
		next.callers[k.ID] = c
	}
	if len(keys) == 0 && err == nil && g.own == nil {
		next.anyone = old.anyone
		if next.anyone == nil {
			next.anyone = newCaller(Key{Role: Admin})
		}
	}
	g.ring.Store(next)
	for id, c := range old.callers { // any order: each for itself
		c.revoked.Store(next.callers[id] != c)
	}
	if old.anyone != nil {
		old.anyone.revoked.Store(next.anyone == nil)
	}
	return err
}

// Keys are those of the cluster, not to be changed.
func (g *Authenticator) Keys() []Key { return g.ring.Load().keys }

// AllowsAnonymous reports whether there are no keys yet.
func (g *Authenticator) AllowsAnonymous() bool { return g.ring.Load().anyone != nil }

// Authenticate says who comes with a secret, "" where there is none. local reports whether it is
// somebody on this machine; it is asked only where that matters.
func (g *Authenticator) Authenticate(secret string, local func() bool) (*Caller, error) {
	r := g.ring.Load()
	switch {
	case r.anyone != nil && (g.insecure || local()):
		return r.anyone, nil
	case r.anyone != nil:
		return nil, ErrNotLocal
	case secret == "":
		return nil, ErrMissingKey
	}
	if c := r.callers[KeyID(secret)]; c != nil && c.has(secret) {
		return c, nil
	}
	if g.own != nil && g.own.has(secret) {
		return g.own, nil
	}
	return nil, ErrInvalidKey
}

// Caller is who makes calls with a key, or without one where there are none.
type Caller struct {
	key     Key
	limit   *rate.Limiter // nil: none
	revoked atomic.Bool
}

func newCaller(k Key) *Caller {
	c := &Caller{key: k}
	if k.Rate > 0 {
		c.limit = rate.NewLimiter(rate.Limit(k.Rate), int(k.Rate)) // what a second holds may come at once
	}
	return c
}

// has reports whether a secret is the caller's.
func (c *Caller) has(secret string) bool {
	sum := sha256.Sum256([]byte(secret))
	return subtle.ConstantTimeCompare(sum[:], c.key.Hash) == 1
}

// String names the caller for logs.
func (c *Caller) String() string {
	if c.key.ID == "" {
		return "anyone"
	}
	return c.key.Name + " (" + c.key.ID + ")"
}

// Role is what the caller may do.
func (c *Caller) Role() Role { return c.key.Role }

// CheckRole returns why the caller may not do what takes a role, nil where it may.
func (c *Caller) CheckRole(r Role) error {
	if c.key.Role < r {
		return fmt.Errorf("%w: key %s has the role %v, and this needs %v", ErrForbidden, c, c.key.Role, r)
	}
	return nil
}

// CheckActive fails where the key was revoked since the caller came.
func (c *Caller) CheckActive() error {
	switch {
	case !c.revoked.Load():
		return nil
	case c.key.ID == "":
		return ErrMissingKey
	}
	return ErrInvalidKey
}

// AdmitRequest is Present for one more request, which counts against the caller's rate.
func (c *Caller) AdmitRequest() error {
	if err := c.CheckActive(); err != nil {
		return err
	}
	if c.limit != nil && !c.limit.Allow() {
		return fmt.Errorf("%w (allowed: %d a second on each node)", ErrRateLimited, c.key.Rate)
	}
	return nil
}

// HasTypeRestriction reports whether the caller may use some edge types only.
func (c *Caller) HasTypeRestriction() bool { return len(c.key.Types) > 0 }

// CheckEdgeTypes returns why a caller that is Limited may not use edge types, nil where it may. What
// concerns none concerns all.
func (c *Caller) CheckEdgeTypes(types []string) error {
	if len(types) == 0 {
		return fmt.Errorf("%w: key %s is limited to edges of the type %s, and this concerns more", ErrForbidden, c, strings.Join(c.key.Types, ", "))
	}
	for _, t := range types {
		if !slices.Contains(c.key.Types, t) {
			return fmt.Errorf("%w: key %s is limited to edges of the type %s, and this concerns %.64q", ErrForbidden, c, strings.Join(c.key.Types, ", "), t)
		}
	}
	return nil
}

// IsLoopback reports whether a host is this machine for all that ask it, and reached by nobody
// else.
func IsLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// IsLocal reports whether the far end of a connection is on this machine: its address is a
// loopback one, or that of the near end, which no other machine can send from.
func IsLocal(far, near net.Addr) bool {
	f, ok := far.(*net.TCPAddr)
	if !ok {
		return false
	}
	n, ok := near.(*net.TCPAddr)
	return f.IP.IsLoopback() || ok && n.IP.Equal(f.IP)
}
