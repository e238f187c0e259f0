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
	cfg       TierConfig
	conn      conn
	next      cache.Source
	rebuilds  *cache.RebuildLimiter
	admission *admission
	breakers  *breakers
	stats     Stats
	buffers   sync.Pool // of *room
	slots     slotHints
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
		cfg: cfg, conn: c, next: next, rebuilds: cache.NewRebuildLimiter(cfg.Rebuilds), admission: newAdmission(),
		breakers: newBreakers(readerCooldown, cfg.OnBreakerOpen),
		buffers:  sync.Pool{New: func() any { return new(lookupBuffers) }}, slots: slotHints{start: time.Now()},
	}
}

// Stats returns the counters of this tier.
func (t *Tier) Stats() *Stats { return &t.stats }

// OpenBreakers returns how many servers are left alone at present.
func (t *Tier) OpenBreakers() int { return t.breakers.numOpen() }

// outcome says why an entry was not found.
type outcome uint8

const (
	hit           outcome = iota
	absent                // to be loaded and stored
	stale                 // its feeder will bring it up to date
	uninitialized         // nothing can be stored in the slot
	unavailable           // Redis cannot be asked
	corrupt               // to be loaded and stored
	throttled             // not looked for, as the call wants too many windows
	numOutcomes           // how many there are
)

// lookup is one Load under way.
type lookup struct {
	t          *Tier
	reqs       []cache.Request
	got        []cache.Entry
	storedOnly bool // only what Redis can keep is wanted
	*lookupBuffers
	decoder entryDecoder
}

// lookupBuffers is memory of lookups, which others use after them.
type lookupBuffers struct {
	outcomes []outcome
	headers  []slotHeader // of each want's slot, where miss is hit, absent, behind or corrupt
	next     []int        // the next want of the same group, -1 at its end
	groups   []slotGroup
	index    [cache.NumSlots]int32 // of the groups, plus 1; all 0 but while they are sorted
	keys     keyBuilder
	calls    []call
}

func zeroed[T any](s []T, n int) []T { return append(s[:0], make([]T, n)...) }

// Load implements cache.Source.
func (t *Tier) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	return t.load(ctx, reqs, got, false)
}

// StoredOnly is the tier for cache.Warm, which is to load what Redis can keep: where it cannot be
// asked, there is no entry.
func (t *Tier) StoredOnly() cache.Source { return storedOnlySource{t} }

type storedOnlySource struct{ t *Tier }

// Load implements cache.Source.
func (k storedOnlySource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	return k.t.load(ctx, reqs, got, true)
}

func (t *Tier) load(ctx context.Context, reqs []cache.Request, got []cache.Entry, storedOnly bool) error {
	l := lookup{t: t, reqs: reqs, got: got, storedOnly: storedOnly, lookupBuffers: t.buffers.Get().(*lookupBuffers)}
	defer t.buffers.Put(l.lookupBuffers)
	l.outcomes, l.headers, l.next = zeroed(l.outcomes, len(reqs)), zeroed(l.headers, len(reqs)), zeroed(l.next, len(reqs))
	l.fetchAll(ctx)
	t.count(l.outcomes)
	return l.loadMissing(ctx)
}

func (t *Tier) count(outcomes []outcome) {
	var n [numOutcomes]uint64
	for _, m := range outcomes {
		n[m]++
	}
	for m, c := range [numOutcomes]*atomic.Uint64{&t.stats.Hits, &t.stats.Absent, &t.stats.Stale, &t.stats.Uninitialized, &t.stats.Unavailable, &t.stats.Corrupt, &t.stats.Throttled} {
		if n[m] > 0 {
			c.Add(n[m])
		}
	}
}

// slotID is what a want has in common with those it can be looked up with.
type slotID struct {
	slot     cache.Slot
	timeline uint64
}

// slotGroup is the wants of one slot.
type slotGroup struct {
	id         slotID
	min        uint64 // the latest position that a want needs
	gen        generation
	genKnown   bool
	skipHeader bool // its entries are asked for without p
	nextInSlot int  // the next group of the same slot, of another timeline; -1: none
	first      int  // of its wants; the others by lookup.next
	last       int
	call       int // that asks for it
	numKeys    int // of that call

	// What came of asking.
	headerRead  bool   // gen and own are what p and the entries said
	minEntryPos uint64 // the least position at which an entry stood by itself
	needsHeader bool   // one that was read alone needs p
	retry       bool   // is to be asked for again
}

// groupBySlot sorts the wants by slot. Windows past the first cache.MaxWindows are left out: Redis could
// not send them within the timeout, and would be taken for one that does not answer.
func (l *lookup) groupBySlot() []slotGroup {
	groups, index, windows := l.groups[:0], &l.index, 0
	for i := range l.reqs {
		if l.reqs[i].Key.Kind == cache.KindWindow {
			if windows++; windows > cache.MaxWindows {
				l.outcomes[i] = throttled
				continue
			}
		}
		id := slotID{l.reqs[i].Key.Slot, l.reqs[i].Min.Timeline}
		j := int(index[id.slot]) - 1
		for j >= 0 && groups[j].id != id {
			j = groups[j].nextInSlot
		}
		l.next[i] = -1
		if j >= 0 {
			g := &groups[j]
			l.next[g.last], g.last = i, i
			g.min = max(g.min, l.reqs[i].Min.Number)
			continue
		}
		groups = append(groups, slotGroup{id: id, min: l.reqs[i].Min.Number, nextInSlot: int(index[id.slot]) - 1, first: i, last: i})
		index[id.slot] = int32(len(groups))
	}
	for i := range groups {
		index[groups[i].id.slot] = 0
	}
	l.groups = groups
	l.t.slots.emit(groups)
	return groups
}

// fetchAll looks the wants up in Redis, one MGET of p and entries a slot. Where it turns out that
// p was left out and is needed, or that a slot has another gen than was known, once more.
func (l *lookup) fetchAll(ctx context.Context) {
	groups := l.groupBySlot()
	for range 3 {
		if len(groups) == 0 {
			return
		}
		groups = l.fetch(ctx, groups)
	}
	for i := range groups {
		l.setOutcome(&groups[i], uninitialized) // its gen changes faster than it can be read
	}
}

func (l *lookup) setOutcome(g *slotGroup, m outcome) {
	for i := g.first; i >= 0; i = l.next[i] {
		l.outcomes[i] = m
	}
}

// fetch asks for some groups, and returns those that have to be asked for again.
func (l *lookup) fetch(ctx context.Context, groups []slotGroup) (retry []slotGroup) {
	l.keys.reset(len(l.reqs) + len(groups))
	for i := range groups {
		g := &groups[i]
		before := len(l.keys.keys)
		if !g.skipHeader {
			l.keys.addHeader(g.id.timeline, g.id.slot)
		}
		for i := g.first; g.genKnown && i >= 0; i = l.next[i] {
			l.keys.addEntry(g.gen, &l.reqs[i].Key)
		}
		g.numKeys = len(l.keys.keys) - before
	}
	replies := l.t.do(ctx, l.buildCalls(groups))
	for i := range groups {
		g := &groups[i]
		r := &replies[g.call]
		if r.err != nil {
			l.setOutcome(g, unavailable)
			continue
		}
		l.decodeGroup(g, r.values[:g.numKeys])
		r.values = r.values[g.numKeys:]
	}
	l.t.slots.update(groups)
	for i := range groups {
		if g := &groups[i]; g.retry {
			retry = append(retry, slotGroup{id: g.id, min: g.min, gen: g.gen, genKnown: true, first: g.first, last: g.last})
		}
	}
	return retry
}

// buildCalls makes the calls that ask for the groups.
func (l *lookup) buildCalls(groups []slotGroup) []call {
	calls, keys, crossSlot := l.calls[:0], l.keys.keys, l.t.conn.allowsCrossSlot()
	for i := range groups {
		g := &groups[i]
		calls = appendMGet(calls, keys[:g.numKeys], crossSlot)
		g.call, keys = len(calls)-1, keys[g.numKeys:]
	}
	l.calls = calls
	return calls
}

// do calls Redis within the timeout and tells the breakers of it.
func (t *Tier) do(ctx context.Context, calls []call) []reply {
	if len(calls) == 0 {
		return nil
	}
	timeout := cache.FallbackTimeout(ctx, t.cfg.Timeout)
	callCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return t.breakers.do(callCtx, t.conn, calls, func(err error) error {
		switch {
		case isMigrating(err) || isReadOnly(err):
			return nil
		case ctx.Err() != nil || timeout < t.cfg.Timeout/5:
			return errCallerGaveUp
		}
		return err
	})
}

// decodeGroup takes what was found for a group.
func (l *lookup) decodeGroup(g *slotGroup, values [][]byte) {
	header := slotHeader{gen: g.gen}
	if !g.skipHeader {
		if values[0] == nil {
			l.setOutcome(g, uninitialized)
			return
		}
		var err error
		if header, err = decodeHeader(values[0]); err != nil {
			l.setOutcome(g, corrupt)
			return
		}
		g.retry = !g.genKnown || g.gen != header.gen
		if g.headerRead, g.gen = true, header.gen; g.retry {
			return
		}
		values = values[1:]
	}
	for i, j := g.first, 0; i >= 0; i, j = l.next[i], j+1 {
		l.headers[i] = header
		entryPos, m := l.decodeValue(i, header, values[j])
		if l.outcomes[i] = m; g.skipHeader && m != hit {
			g.retry, g.needsHeader = true, g.needsHeader || m == stale
		}
		if entryPos > 0 && (g.minEntryPos == 0 || entryPos < g.minEntryPos) {
			g.minEntryPos = entryPos
		}
	}
}

// decodeValue takes an entry, and tells where it stands by itself.
func (l *lookup) decodeValue(i int, header slotHeader, value []byte) (entryPos uint64, m outcome) {
	if value == nil {
		return 0, absent
	}
	w := &l.reqs[i]
	e, err := l.decoder.decode(w.Key.Kind, value, len(l.reqs)-i)
	if err != nil {
		return 0, corrupt
	}
	// All changes up to h have been applied to it, so it stands at h at least.
	entryPos = e.At.Number
	e.At = cache.Position{Timeline: w.Min.Timeline, Number: max(entryPos, header.applied)}
	if !e.At.Covers(w.Min) {
		return entryPos, stale
	}
	l.got[i] = e
	return entryPos, hit
}

// loadMissing gets from the source below what Redis lacks, and stores it.
func (l *lookup) loadMissing(ctx context.Context) error {
	var reqs []cache.Request
	var indexes []int
	for _, i := range l.selectLoads(ctx) {
		reqs, indexes = append(reqs, l.reqs[i]), append(indexes, i)
	}
	if len(reqs) == 0 {
		return nil
	}
	found := make([]cache.Entry, len(reqs))
	if err := l.t.next.Load(ctx, reqs, found); err != nil {
		return err
	}
	for j, i := range indexes {
		if found[j].IsZero() { // not worth an entry, nor another try soon
			l.t.rebuilds.Postpone(reqs[j].Key)
			continue
		}
		l.got[i] = found[j]
	}
	l.fill(ctx, indexes)
	return nil
}

// fillable reports whether what was loaded for a want may be stored.
func (l *lookup) fillable(i int) bool {
	e := &l.got[i]
	return !e.IsZero() && l.outcomes[i] != unavailable && e.At.Timeline == l.reqs[i].Min.Timeline && e.At.Number <= cache.MaxNumber
}

// selectLoads returns the places of those missing entries that are to be loaded here and now.
// The others' questions go to storage one by one.
func (l *lookup) selectLoads(ctx context.Context) (indexes []int) {
	var calls []call
	var leased []int
	for i, m := range l.outcomes {
		if m != absent && m != corrupt && (m != unavailable || l.storedOnly) {
			continue
		}
		if len(indexes)+len(leased) == cache.MaxLoads {
			l.t.stats.Throttled.Add(1)
			continue
		}
		// A row costs storage no more than the question for which it is wanted.
		if l.reqs[i].Key.Kind != cache.KindRow && !l.t.rebuilds.Allow(l.reqs[i].Key) {
			l.t.stats.Throttled.Add(1)
			continue
		}
		if m == unavailable {
			indexes = append(indexes, i) // for the tiers above
			continue
		}
		key := leaseKey(l.headers[i].gen, &l.reqs[i].Key)
		calls = append(calls, call{scriptLease, []string{key}, []string{millis(l.t.cfg.Lease)}})
		leased = append(leased, i)
	}
	for j, r := range l.t.do(ctx, calls) {
		if r.err == nil && string(r.values[0]) != "1" {
			l.t.stats.Throttled.Add(1)
			continue
		}
		// Who has no lease may have read just before another stored the entry.
		if i := leased[j]; l.outcomes[i] == absent {
			l.t.admission.recordMiss(l.entryKey(i))
		}
		indexes = append(indexes, leased[j])
	}
	return indexes
}

func (l *lookup) entryKey(i int) string {
	return entryKey(l.headers[i].gen, &l.reqs[i].Key)
}

func millis(d time.Duration) string { return strconv.FormatInt(max(d.Milliseconds(), 1), 10) }

// fill stores what was loaded. An entry that is refused is still the answer.
func (l *lookup) fill(ctx context.Context, indexes []int) {
	var calls []call
	var called []int
	for _, i := range indexes {
		if !l.fillable(i) {
			l.markNotStored(i)
			continue
		}
		w, value := &l.reqs[i], encodeEntry(&l.got[i])
		if !l.t.admission.shouldStore(w.Key.Kind, len(value), l.t.cfg.Rand) {
			l.t.stats.Throttled.Add(1)
			l.markNotStored(i)
			continue
		}
		called = append(called, i)
		calls = append(calls, call{
			scriptFill,
			[]string{headerKey(w.Min.Timeline, w.Key.Slot), l.entryKey(i)},
			[]string{encodeNumber(uint64(l.headers[i].gen)), value, millis(l.t.randomTTL())},
		})
	}
	for j, r := range l.t.do(ctx, calls) {
		switch {
		case r.err != nil:
			l.markNotStored(called[j])
		case string(r.values[0]) == "1":
			l.t.admission.recordStore(calls[j].keys[1])
			l.t.stats.Fills.Add(1)
		default:
			l.t.stats.FillsRejected.Add(1)
		}
	}
}

// markNotStored takes an entry from who wants only what Redis can keep.
func (l *lookup) markNotStored(i int) {
	if l.storedOnly {
		l.got[i] = cache.Entry{}
	}
}

// randomTTL is the time to live of one entry: from three to five quarters of the
// average, so that what was filled together does not go together.
func (t *Tier) randomTTL() time.Duration {
	half := uint64(t.cfg.TTL / 2)
	return t.cfg.TTL*3/4 + time.Duration(t.cfg.Rand()%max(half, 1))
}

// invalidateTimeout is for how long Forget waits for Redis. An operator waits longer than a read
// does, as for a connection that is to be set up first.
const invalidateTimeout = 5 * time.Second

// InvalidateSlot has all that is cached of a slot read anew: it gives the slot a new gen, as
// REGEN does, at the position where it stands. A slot without p has nothing to forget.
func (t *Tier) InvalidateSlot(ctx context.Context, timeline uint64, slot cache.Slot) error {
	ctx, cancel := context.WithTimeout(ctx, invalidateTimeout)
	defer cancel()
	key := headerKey(timeline, slot)
	for {
		r := t.conn.do(ctx, []call{{keys: []string{key}}})[0]
		if r.err != nil || r.values[0] == nil {
			return r.err
		}
		header, err := decodeHeader(r.values[0])
		if err != nil {
			return err
		}
		next := slotHeader{newGeneration(t.cfg.Rand), header.applied}.encode()
		if r = t.conn.do(ctx, []call{{scriptReset, []string{key}, []string{header.encode(), next}}})[0]; r.err != nil {
			return r.err
		}
		if string(r.values[0]) == next {
			t.slots.reset(slot)
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err // a feeder moves it all the time
		}
	}
}
