// Package capacity divides a limit of a node, such as the number of open streams, among API keys, so that
// no client can use up what the others need.
//
// Two rules decide whether a request fits:
//
//   - Applications leave an eighth of the limit to operators.
//   - A holder must leave room in proportion to what it already holds: an eighth of that for a read,
//     a quarter for a write, and half for an operator. Writes therefore cannot lock out the same key's reads.
//
// The second rule needs no configuration and does not depend on the number of keys. A single application
// key can use 7/9 of a limit. A second greedy key gets most of the rest, and still leaves room for a third.
// It is the dynamic threshold of Choudhury and Hahne, "Dynamic Queue Length Thresholds for Shared-Memory
// Packet Switches" (1998).
//
// Fractions are rounded down, so a limit below eight has no reserve. Acquiring and releasing take no lock.
//
// Neither rule can reject a request while at most half of a limit is in use. In that range, each core keeps a few
// released units for its next requests, so a short call writes no memory that other cores use. These spare units
// stay subtracted from the limit, which is therefore never exceeded. They are returned before the rules are applied.
package capacity

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/stripe"
)

// ErrExhausted rejects a request that does not fit in its holder's share of a limit.
var ErrExhausted = errors.New("the node has reached a limit")

// Class determines how much of a limit a request may use.
type Class int

// The classes, from the most to the least restricted.
const (
	Write    Class = iota // an application's write
	Read                  // any other request of an application
	Operator              // a request that observes, maintains or backs up the cluster
	Unshared              // a request whose API key is unknown, which may use the whole limit
)

const (
	reserveDivisor     = 8
	applicationDivisor = 8
	writeDivisor       = 4
	operatorDivisor    = 2

	// maxSpare limits the released units that one core keeps.
	maxSpare = 32

	// exhaustedFor is how long a limit counts as exhausted after a rejection. Short calls reach a limit only
	// for moments, which a status request would otherwise miss.
	exhaustedFor = 5 * time.Second
	// maxNamedHolders keeps an error or a health problem on one line.
	maxNamedHolders = 3
)

// A Holder uses a part of a limit. It must be comparable.
type Holder interface {
	// String names the holder in errors and metrics.
	String() string
	// CheckActive returns an error once the holder can make no more requests.
	CheckActive() error
}

// Group is a Holder for requests whose API key is unknown.
type Group string

func (g Group) String() string { return string(g) }

// CheckActive implements Holder.
func (Group) CheckActive() error { return nil }

// Unauthenticated holds what clients use before they have sent an API key.
const Unauthenticated Group = "unauthenticated"

// A Limit is a number of connections, calls or bytes. It is safe for concurrent use.
type Limit struct {
	name, setting string
	size          int64
	holdings      sync.Map // Holder to *holding

	spare        stripe.Counter // units that were released but are still part of taken
	taken        atomic.Int64
	rejected     atomic.Uint64
	lastRejected atomic.Pointer[time.Time]
}

// A holding has two counters because an application may share its key with the operators, as all clients do
// in a cluster without keys.
type holding struct{ application, other stripe.Counter }

func (h *holding) total() int64 { return h.application.Load() + h.other.Load() }

// NewLimit returns an unused limit. name is its label in metrics, and setting is the configuration key
// that determines size.
func NewLimit(name, setting string, size int) *Limit {
	return &Limit{
		name:    name,
		setting: setting,
		size:    int64(size),
	}
}

// Used returns the amount that all holders have acquired.
func (l *Limit) Used() int64 { return max(l.taken.Load()-l.spare.Load(), 0) }

// Share returns the part of the limit that h may use for requests of class c.
func (l *Limit) Share(h Holder, c Class) Share {
	entry, ok := l.holdings.Load(h)
	if !ok {
		l.forgetInactive()
		entry, _ = l.holdings.LoadOrStore(h, new(holding))
	}

	if c == Write || c == Read {
		return Share{l, &entry.(*holding).application, c}
	}
	return Share{l, &entry.(*holding).other, c}
}

func (l *Limit) forgetInactive() {
	for holder, h := range l.holdings.Range {
		if h.(*holding).total() == 0 && holder.(Holder).CheckActive() != nil {
			l.holdings.Delete(holder)
		}
	}
}

// fits reports whether a holder that has held may acquire n more while used is in use.
func (l *Limit) fits(c Class, used, held, n int64) bool {
	var keepFree int64
	switch c {
	case Write:
		keepFree = l.size/reserveDivisor + held/writeDivisor
	case Read:
		keepFree = l.size/reserveDivisor + held/applicationDivisor
	case Operator:
		keepFree = held / operatorDivisor
	}

	// A request that is nearly as large as the limit could otherwise never be served.
	if used == 0 {
		keepFree = 0
	}
	return used+n+keepFree <= l.size
}

// A Share is one holder's access to a limit.
type Share struct {
	limit *Limit
	held  *stripe.Counter
	class Class
}

// Acquire takes n units, which the caller must release. If they do not fit, it takes nothing and returns
// ErrExhausted with the names of the largest holders.
func (s Share) Acquire(n int64) error { return s.Grow(0, n) }

// Grow is like Acquire for a request that already has some units. It succeeds if one Acquire of the sum
// would have succeeded.
func (s Share) Grow(has, n int64) error {
	if s.take(has, n) {
		s.held.Add(n)
		return nil
	}

	l := s.limit
	l.rejected.Add(1)
	l.lastRejected.Store(new(time.Now()))
	return fmt.Errorf("%w: %v", ErrExhausted, l.Usage())
}

// take subtracts n units from the limit if they fit.
func (s Share) take(has, n int64) bool {
	l := s.limit

	// A rejected request never counts, even briefly, because it could cause the rejection of another.
	for {
		taken := l.taken.Load()
		if taken+n <= l.size/2 {
			if l.spare.TryAdd(-n, maxSpare) {
				return true
			}
		} else if spare := l.spare.Take(); spare > 0 {
			l.taken.Add(-spare)
			continue
		} else if !l.fits(s.class, taken-has, s.held.Load()-has, has+n) {
			return false
		}

		if l.taken.CompareAndSwap(taken, taken+n) {
			return true
		}
	}
}

// HasRoom reports whether Acquire would succeed.
func (s Share) HasRoom(n int64) bool {
	return s.limit.fits(s.class, s.limit.Used(), s.held.Load(), n)
}

// Force takes n units even if they do not fit. The caller must release them.
func (s Share) Force(n int64) {
	s.limit.taken.Add(n)
	s.held.Add(n)
}

// Release gives back n units.
func (s Share) Release(n int64) {
	s.held.Add(-n)
	if l := s.limit; l.taken.Load() > l.size/2 || !l.spare.TryAdd(n, maxSpare) {
		l.taken.Add(-n)
	}
}

// Exhausted reports whether the limit has just rejected a request, or would reject the next request of an
// application that already holds a part of it.
func (l *Limit) Exhausted() bool {
	if last := l.lastRejected.Load(); last != nil && time.Since(*last) < exhaustedFor {
		return true
	}

	used := l.Used()
	for _, h := range l.holdings.Range {
		if held := h.(*holding).application.Load(); held > 0 && !l.fits(Read, used, held, 1) {
			return true
		}
	}
	return false
}

// Usage describes a limit at one moment.
type Usage struct {
	Name, Setting string
	Size, Used    int64
	Rejected      uint64           // requests since the node started
	Holders       map[string]int64 // by Holder.String; omits those that hold nothing
}

// Usage returns who holds how much of the limit.
func (l *Limit) Usage() Usage {
	u := Usage{
		Name:     l.name,
		Setting:  l.setting,
		Size:     l.size,
		Used:     l.Used(),
		Rejected: l.rejected.Load(),
		Holders:  map[string]int64{},
	}
	for holder, h := range l.holdings.Range {
		if n := h.(*holding).total(); n > 0 {
			u.Holders[holder.(Holder).String()] += n
		}
	}
	return u
}

// String names the limit and its largest holders.
func (u Usage) String() string {
	names := slices.SortedFunc(maps.Keys(u.Holders), func(a, b string) int {
		return cmp.Or(cmp.Compare(u.Holders[b], u.Holders[a]), cmp.Compare(a, b))
	})

	var text strings.Builder
	fmt.Fprintf(&text, "%d of %d %s are in use (see %s)", u.Used, u.Size, strings.ReplaceAll(u.Name, "_", " "),
		u.Setting)
	for _, name := range names[:min(len(names), maxNamedHolders)] {
		fmt.Fprintf(&text, ", %d by %s", u.Holders[name], name)
	}
	return text.String()
}
