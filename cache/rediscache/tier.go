package rediscache

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
)

// TierConfig configures a Tier.
type TierConfig struct {
	// TTL of entries, on average. It only clears away what nobody reads.
	// Default 1 hour.
	TTL time.Duration
	// Timeout bounds the wait for Redis in each step of a read, as does half of the
	// time that the caller still has. Default 25 ms.
	Timeout time.Duration
	// Lease is for how long one gateway has the right to load an entry. Default
	// 500 ms.
	Lease time.Duration
	// Rebuilds bound how often one entry is loaded. Default DefaultRebuildLimits.
	Rebuilds cache.RebuildLimits
	// Rand is the source of jitter. Default: the runtime's.
	Rand func() uint64
	// OnBreakerOpen is told why a server is left alone for a while. Default: nobody is.
	OnBreakerOpen func(error)
}

func (c *TierConfig) setDefaults() {
	if c.TTL == 0 {
		c.TTL = time.Hour
	}
	if c.Timeout == 0 {
		c.Timeout = 25 * time.Millisecond
	}
	if c.Lease == 0 {
		c.Lease = 500 * time.Millisecond
	}
	if c.Rebuilds == (cache.RebuildLimits{}) {
		c.Rebuilds = cache.DefaultRebuildLimits()
	}
	if c.Rand == nil {
		c.Rand = rand.Uint64
	}
	if c.OnBreakerOpen == nil {
		c.OnBreakerOpen = func(error) {}
	}
}

// Tier is a cache.Source of entries in Redis. What it lacks it loads from the
// source below and stores. Its failures are gaps, never errors.
type Tier struct {
	cfg      TierConfig
	conn     conn
	next     cache.Source
	rebuilds *cache.RebuildLimiter
	admitted *admission
	breakers *breakers
	stats    Stats
	rooms    sync.Pool // of *room
	slots    slots
}

// Stats count what became of the entries that were wanted.
type Stats struct {
	Hits          atomic.Uint64
	Absent        atomic.Uint64 // no such entry
	Stale         atomic.Uint64 // there was one, from before what was wanted
	Uninitialized atomic.Uint64 // the slot has no p: no feeder has opened it
	Unavailable   atomic.Uint64 // Redis did not answer in time, or was left alone
	Corrupt       atomic.Uint64
	Fills         atomic.Uint64
	FillsRejected atomic.Uint64 // fills that came too late
	Throttled     atomic.Uint64 // not asked for, as the call wants too many, not loaded, as somebody else does or it was too often, or not stored, as Redis is full
}

// NewTier returns a Tier over client. next is what entries are loaded from.
func NewTier(cfg TierConfig, client redis.UniversalClient, next cache.Source) *Tier {
	return newTier(cfg, newRedisConn(client), next)
}

func newTier(cfg TierConfig, c conn, next cache.Source) *Tier {
	cfg.setDefaults()
	return &Tier{
		cfg: cfg, conn: c, next: next, rebuilds: cache.NewRebuildLimiter(cfg.Rebuilds), admitted: newAdmission(),
		breakers: newBreakers(readerCooldown, cfg.OnBreakerOpen),
		rooms:    sync.Pool{New: func() any { return new(room) }}, slots: slots{begun: time.Now()},
	}
}

// Stats returns the counters of this tier.
func (t *Tier) Stats() *Stats { return &t.stats }

// OpenBreakers returns how many servers are left alone at present.
func (t *Tier) OpenBreakers() int { return t.breakers.numOpen() }

// miss says why an entry was not found.
type miss uint8

const (
	hit     miss = iota
	absent       // to be loaded and stored
	behind       // its feeder will bring it up to date
	closed       // nothing can be stored in the slot
	failed       // Redis cannot be asked
	corrupt      // to be loaded and stored
	excess       // not looked for, as the call wants too many windows
	misses       // how many there are
)

// lookup is one Load under way.
type lookup struct {
	t     *Tier
	wants []cache.Request
	got   []cache.Entry
	kept  bool // only what Redis can keep is wanted
	*room
	decoded entries
}

// room is memory of lookups, which others use after them.
type room struct {
	miss   []miss
	heads  []head // of each want's slot, where miss is hit, absent, behind or corrupt
	next   []int  // the next want of the same group, -1 at its end
	groups []group
	index  [cache.NumSlots]int32 // of the groups, plus 1; all 0 but while they are sorted
	names  keyNames
	calls  []call
}

func zeroed[T any](s []T, n int) []T { return append(s[:0], make([]T, n)...) }

// Load implements cache.Source.
func (t *Tier) Load(ctx context.Context, wants []cache.Request, got []cache.Entry) error {
	return t.look(ctx, wants, got, false)
}

// StoredOnly is the tier for cache.Warm, which is to load what Redis can keep: where it cannot be
// asked, there is no entry.
func (t *Tier) StoredOnly() cache.Source { return kept{t} }

type kept struct{ t *Tier }

// Load implements cache.Source.
func (k kept) Load(ctx context.Context, wants []cache.Request, got []cache.Entry) error {
	return k.t.look(ctx, wants, got, true)
}

func (t *Tier) look(ctx context.Context, wants []cache.Request, got []cache.Entry, kept bool) error {
	l := lookup{t: t, wants: wants, got: got, kept: kept, room: t.rooms.Get().(*room)}
	defer t.rooms.Put(l.room)
	l.miss, l.heads, l.next = zeroed(l.miss, len(wants)), zeroed(l.heads, len(wants)), zeroed(l.next, len(wants))
	l.find(ctx)
	t.count(l.miss)
	return l.load(ctx)
}

func (t *Tier) count(ms []miss) {
	var n [misses]uint64
	for _, m := range ms {
		n[m]++
	}
	for m, c := range [misses]*atomic.Uint64{&t.stats.Hits, &t.stats.Absent, &t.stats.Stale, &t.stats.Uninitialized, &t.stats.Unavailable, &t.stats.Corrupt, &t.stats.Throttled} {
		if n[m] > 0 {
			c.Add(n[m])
		}
	}
}

// slotOf is what a want has in common with those it can be looked up with.
type slotOf struct {
	slot     cache.Slot
	timeline uint64
}

// group is the wants of one slot.
type group struct {
	of    slotOf
	min   uint64 // the latest position that a want needs
	gen   gen
	known bool
	alone bool // its entries are asked for without p
	other int  // the next group of the same slot, of another timeline; -1: none
	first int  // of its wants; the others by lookup.next
	last  int
	call  int // that asks for it
	keys  int // of that call

	// What came of asking.
	told   bool   // gen and own are what p and the entries said
	own    uint64 // the least position at which an entry stood by itself
	behind bool   // one that was read alone needs p
	again  bool   // is to be asked for again
}

// sort sorts the wants by slot. Windows past the first cache.MaxWindows are left out: Redis could
// not send them within the timeout, and would be taken for one that does not answer.
func (l *lookup) sort() []group {
	groups, index, windows := l.groups[:0], &l.index, 0
	for i := range l.wants {
		if l.wants[i].Key.Kind == cache.KindWindow {
			if windows++; windows > cache.MaxWindows {
				l.miss[i] = excess
				continue
			}
		}
		of := slotOf{l.wants[i].Key.Slot, l.wants[i].Min.Timeline}
		j := int(index[of.slot]) - 1
		for j >= 0 && groups[j].of != of {
			j = groups[j].other
		}
		l.next[i] = -1
		if j >= 0 {
			g := &groups[j]
			l.next[g.last], g.last = i, i
			g.min = max(g.min, l.wants[i].Min.Number)
			continue
		}
		groups = append(groups, group{of: of, min: l.wants[i].Min.Number, other: int(index[of.slot]) - 1, first: i, last: i})
		index[of.slot] = int32(len(groups))
	}
	for i := range groups {
		index[groups[i].of.slot] = 0
	}
	l.groups = groups
	l.t.slots.tell(groups)
	return groups
}

// find looks the wants up in Redis, one MGET of p and entries a slot. Where it turns out that
// p was left out and is needed, or that a slot has another gen than was known, once more.
func (l *lookup) find(ctx context.Context) {
	groups := l.sort()
	for range 3 {
		if len(groups) == 0 {
			return
		}
		groups = l.ask(ctx, groups)
	}
	for i := range groups {
		l.mark(&groups[i], closed) // its gen changes faster than it can be read
	}
}

func (l *lookup) mark(g *group, m miss) {
	for i := g.first; i >= 0; i = l.next[i] {
		l.miss[i] = m
	}
}

// ask asks for some groups, and returns those that have to be asked for again.
func (l *lookup) ask(ctx context.Context, groups []group) (again []group) {
	l.names.begin(len(l.wants) + len(groups))
	for i := range groups {
		g := &groups[i]
		before := len(l.names.keys)
		if !g.alone {
			l.names.head(g.of.timeline, g.of.slot)
		}
		for i := g.first; g.known && i >= 0; i = l.next[i] {
			l.names.entry(g.gen, &l.wants[i].Key)
		}
		g.keys = len(l.names.keys) - before
	}
	replies := l.t.do(ctx, l.gather(groups))
	for i := range groups {
		g := &groups[i]
		r := &replies[g.call]
		if r.err != nil {
			l.mark(g, failed)
			continue
		}
		l.take(g, r.values[:g.keys])
		r.values = r.values[g.keys:]
	}
	l.t.slots.learn(groups)
	for i := range groups {
		if g := &groups[i]; g.again {
			again = append(again, group{of: g.of, min: g.min, gen: g.gen, known: true, first: g.first, last: g.last})
		}
	}
	return again
}

// gather makes the calls that ask for the groups.
func (l *lookup) gather(groups []group) []call {
	calls, keys, together := l.calls[:0], l.names.keys, l.t.conn.together()
	for i := range groups {
		g := &groups[i]
		calls = gather(calls, keys[:g.keys], together)
		g.call, keys = len(calls)-1, keys[g.keys:]
	}
	l.calls = calls
	return calls
}

// do calls Redis within the timeout and tells the breakers of it.
func (t *Tier) do(ctx context.Context, calls []call) []reply {
	if len(calls) == 0 {
		return nil
	}
	wait := cache.FallbackTimeout(ctx, t.cfg.Timeout)
	short, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return t.breakers.do(short, t.conn, calls, func(err error) error {
		switch {
		case isMigrating(err) || isReadOnly(err):
			return nil
		case ctx.Err() != nil || wait < t.cfg.Timeout/5:
			return errCallerGaveUp
		}
		return err
	})
}

// take takes what was found for a group.
func (l *lookup) take(g *group, values [][]byte) {
	p := head{gen: g.gen}
	if !g.alone {
		if values[0] == nil {
			l.mark(g, closed)
			return
		}
		var err error
		if p, err = decodeHead(values[0]); err != nil {
			l.mark(g, corrupt)
			return
		}
		g.again = !g.known || g.gen != p.gen
		if g.told, g.gen = true, p.gen; g.again {
			return
		}
		values = values[1:]
	}
	for i, j := g.first, 0; i >= 0; i, j = l.next[i], j+1 {
		l.heads[i] = p
		own, m := l.takeEntry(i, p, values[j])
		if l.miss[i] = m; g.alone && m != hit {
			g.again, g.behind = true, g.behind || m == behind
		}
		if own > 0 && (g.own == 0 || own < g.own) {
			g.own = own
		}
	}
}

// takeEntry takes an entry, and tells where it stands by itself.
func (l *lookup) takeEntry(i int, p head, value []byte) (own uint64, m miss) {
	if value == nil {
		return 0, absent
	}
	w := &l.wants[i]
	e, err := l.decoded.decode(w.Key.Kind, value, len(l.wants)-i)
	if err != nil {
		return 0, corrupt
	}
	// All changes up to h have been applied to it, so it stands at h at least.
	own = e.At.Number
	e.At = cache.Position{Timeline: w.Min.Timeline, Number: max(own, p.h)}
	if !e.At.Covers(w.Min) {
		return own, behind
	}
	l.got[i] = e
	return own, hit
}

// load gets from the source below what Redis lacks, and stores it.
func (l *lookup) load(ctx context.Context) error {
	var wants []cache.Request
	var which []int
	for _, i := range l.mine(ctx) {
		wants, which = append(wants, l.wants[i]), append(which, i)
	}
	if len(wants) == 0 {
		return nil
	}
	found := make([]cache.Entry, len(wants))
	if err := l.t.next.Load(ctx, wants, found); err != nil {
		return err
	}
	for j, i := range which {
		if found[j].IsZero() { // not worth an entry, nor another try soon
			l.t.rebuilds.Postpone(wants[j].Key)
			continue
		}
		l.got[i] = found[j]
	}
	l.fill(ctx, which)
	return nil
}

// fillable reports whether what was loaded for a want may be stored.
func (l *lookup) fillable(i int) bool {
	e := &l.got[i]
	return !e.IsZero() && l.miss[i] != failed && e.At.Timeline == l.wants[i].Min.Timeline && e.At.Number <= cache.MaxNumber
}

// mine returns the places of those missing entries that are to be loaded here and now.
// The others' questions go to storage one by one.
func (l *lookup) mine(ctx context.Context) (which []int) {
	var calls []call
	var leased []int
	for i, m := range l.miss {
		if m != absent && m != corrupt && (m != failed || l.kept) {
			continue
		}
		if len(which)+len(leased) == cache.MaxLoads {
			l.t.stats.Throttled.Add(1)
			continue
		}
		// A row costs storage no more than the question for which it is wanted.
		if l.wants[i].Key.Kind != cache.KindRow && !l.t.rebuilds.Allow(l.wants[i].Key) {
			l.t.stats.Throttled.Add(1)
			continue
		}
		if m == failed {
			which = append(which, i) // for the tiers above
			continue
		}
		key := leaseKey(l.heads[i].gen, &l.wants[i].Key)
		calls = append(calls, call{scriptLease, []string{key}, []string{millis(l.t.cfg.Lease)}})
		leased = append(leased, i)
	}
	for j, r := range l.t.do(ctx, calls) {
		if r.err == nil && string(r.values[0]) != "1" {
			l.t.stats.Throttled.Add(1)
			continue
		}
		// Who has no lease may have read just before another stored the entry.
		if i := leased[j]; l.miss[i] == absent {
			l.t.admitted.miss(l.entryKey(i))
		}
		which = append(which, leased[j])
	}
	return which
}

func (l *lookup) entryKey(i int) string {
	return entryKey(l.heads[i].gen, &l.wants[i].Key)
}

func millis(d time.Duration) string { return strconv.FormatInt(max(d.Milliseconds(), 1), 10) }

// fill stores what was loaded. An entry that is refused is still the answer.
func (l *lookup) fill(ctx context.Context, which []int) {
	var calls []call
	var called []int
	for _, i := range which {
		if !l.fillable(i) {
			l.unkept(i)
			continue
		}
		w, value := &l.wants[i], encodeEntry(&l.got[i])
		if !l.t.admitted.admits(w.Key.Kind, len(value), l.t.cfg.Rand) {
			l.t.stats.Throttled.Add(1)
			l.unkept(i)
			continue
		}
		called = append(called, i)
		calls = append(calls, call{
			scriptFill,
			[]string{headKey(w.Min.Timeline, w.Key.Slot), l.entryKey(i)},
			[]string{encodeNumber(uint64(l.heads[i].gen)), value, millis(l.t.jitter())},
		})
	}
	for j, r := range l.t.do(ctx, calls) {
		switch {
		case r.err != nil:
			l.unkept(called[j])
		case string(r.values[0]) == "1":
			l.t.admitted.keep(calls[j].keys[1])
			l.t.stats.Fills.Add(1)
		default:
			l.t.stats.FillsRejected.Add(1)
		}
	}
}

// unkept takes an entry from who wants only what Redis can keep.
func (l *lookup) unkept(i int) {
	if l.kept {
		l.got[i] = cache.Entry{}
	}
}

// jitter is the time to live of one entry: from three to five quarters of the
// average, so that what was filled together does not go together.
func (t *Tier) jitter() time.Duration {
	half := uint64(t.cfg.TTL / 2)
	return t.cfg.TTL*3/4 + time.Duration(t.cfg.Rand()%max(half, 1))
}

// forgetTimeout is for how long Forget waits for Redis. An operator waits longer than a read
// does, as for a connection that is to be set up first.
const forgetTimeout = 5 * time.Second

// InvalidateSlot has all that is cached of a slot read anew: it gives the slot a new gen, as
// REGEN does, at the position where it stands. A slot without p has nothing to forget.
func (t *Tier) InvalidateSlot(ctx context.Context, timeline uint64, slot cache.Slot) error {
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	key := headKey(timeline, slot)
	for {
		r := t.conn.do(ctx, []call{{keys: []string{key}}})[0]
		if r.err != nil || r.values[0] == nil {
			return r.err
		}
		p, err := decodeHead(r.values[0])
		if err != nil {
			return err
		}
		next := head{newGen(t.cfg.Rand), p.h}.encode()
		if r = t.conn.do(ctx, []call{{scriptRegen, []string{key}, []string{p.encode(), next}}})[0]; r.err != nil {
			return r.err
		}
		if string(r.values[0]) == next {
			t.slots.forget(slot)
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err // a feeder moves it all the time
		}
	}
}
