package dedupe

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
	"github.com/lianadb/liana/kv/kvtest"
)

func call(writer byte, sequence uint64, ordinal uint32) Request {
	return NewRequest(1, ID{Writer: WriterID{writer}, Sequence: sequence, Ordinal: ordinal}, nil)
}

func late(req Request) Request {
	req.id.Late = true
	return req
}

func (h *harness) sweepAll(clk Clock) {
	_, err := h.Sweep(clk, 1<<20)
	must(h.t, err)
}

// TestGoldenWriterRows pins the stored encoding. Changing it requires a new format version.
func TestGoldenWriterRows(t *testing.T) {
	h, zeros := newHarness(t), strings.Repeat("00", 15)
	h.cfg.WriterBytes = 220
	h.want(NewRequest(1, ID{Writer: WriterID{7}, Sequence: 5, Ordinal: 2}, []byte("abc")), at(3), "1")
	h.want(call(8, 6, 1), at(4), "2")
	h.commit()
	name := "00" + "08" + zeros + "0000000000000006" + "00000001"
	want := "0001fffe" + "02" + "0000000000000004" + name + " = \n" +
		"0001fffe" + "03" + name + " = " + "02" + "0000000000000000" + "0000000000000004" + "32\n" +
		"ff00" + "00" + zeros + " = " + "01" + "00" + "00" + "88989abc04\n" +
		"ff00" + "07" + zeros + " = " + "01" + "05" + "06" + "00" + "02" + "c28391a903" + "0131\n"
	if got := h.dump(); got != want {
		t.Errorf("got rows\n%swant\n%s", got, want)
	}
	for _, row := range [][]byte{{}, {2, 1, 0, 0}, {1, 1, 0, 0, 0, 0, 5}} {
		h.update(func(b kv.Batch) error { return b.Set(append([]byte{0xff, 0, 9}, make([]byte, 15)...), row) })
		if _, err := Open(h.cfg, h.store); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("opening a table with the writer %x: got %v, want ErrCorruption", row, err)
		}
	}
}

func TestWriterLifecycle(t *testing.T) {
	h := newHarness(t)
	h.want(call(1, 1, 0), at(0), "1")
	h.want(call(1, 3, 5), at(0), "2")
	h.want(call(1, 3, 2), at(0), "3")
	h.restart()
	h.want(call(1, 1, 0), at(0), "expired")
	h.want(call(1, 2, 0), at(0), "expired")
	h.want(NewRequest(1, call(1, 3, 5).id, []byte("other")), at(0), "reused")
	h.sweepAll(at(Retention - 1))
	h.want(late(call(1, 3, 2)), at(Retention-1), "3 again")
	h.want(late(call(1, 3, 4)), at(Retention-1), "expired")

	h.sweepAll(at(h.NextExpiry()))
	h.commit()
	if h.dump() != "" || h.NextExpiry() != expiry.Never {
		t.Fatalf("an expired writer left the expiry time %d and the rows\n%s", h.NextExpiry(), h.dump())
	}
	h.want(late(call(1, 3, 5)), at(hour), "expired")
	h.want(call(1, 4, 0), at(hour), "4")
	h.want(late(call(1, 3, 5)), at(hour), "expired")
}

type countingReader struct {
	kv.Reader
	gets int
}

func (r *countingReader) Get(dst, key []byte) ([]byte, error) {
	r.gets++
	return r.Reader.Get(dst, key)
}

func TestBusyWriterCostsOneRowAndNoRead(t *testing.T) {
	h := newHarness(t)
	reader := &countingReader{Reader: h.store}
	h.BatchCommitted(reader)
	var sequence uint64
	allocs := testing.AllocsPerRun(1000, func() {
		sequence++
		if status, _, err := h.Find(call(1, sequence, 0), at(0)); status != New || err != nil {
			t.Fatal(status, err)
		}
		h.Save(call(1, sequence, 0), at(0), nil)
	})
	h.commit()
	if allocs > 0 || reader.gets > 0 || strings.Count(h.dump(), "\n") != 1 {
		t.Errorf("got %v allocations per write, %d reads and the rows\n%s", allocs, reader.gets, h.dump())
	}
}

// modelCall is a writer's call. It knows what has happened to its items, and forgets nothing.
type modelCall struct {
	writer   WriterID
	sequence uint64
	start    int64
	slots    []uint16       // by ordinal
	results  map[int]string // by ordinal
}

// modelAttempt is one item of a call on its way to a shard.
type modelAttempt struct {
	*modelCall
	ordinal  int
	age      int64 // when it was sent
	deadline int64 // it is lost if it has not arrived by then
}

// modelShard has two replicas. One commits after every step, and the other commits and restarts at random.
type modelShard struct {
	replicas   [2]*harness
	first, end uint16
	latest     map[WriterID]*modelCall // the writer's newest call that the shard has applied
}

type writerModel struct {
	t       *testing.T
	rng     *rand.Rand
	bytes   int
	now     int64 // real time
	paused  int64 // time without a leader, during which Clock.Elapsed stops
	shards  []*modelShard
	calls   [12]*modelCall // the current call of each writer
	network []modelAttempt
	seen    map[string]int
}

// Attempts are duplicated, delayed and reordered while shards restart, split, sweep and run out of
// memory. No item may be applied twice, and a client that is still waiting must get its result.
func TestWritersAgainstModel(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(60) {
		limit := []int{1 << 20, 1500, 500}[seed%3]
		m := &writerModel{t: t, rng: rand.New(rand.NewPCG(seed, 0)), bytes: limit, seen: seen}
		s := &modelShard{end: 8, latest: map[WriterID]*modelCall{}}
		for i := range s.replicas {
			s.replicas[i] = &harness{t: t, store: kvtest.NewMem(nil)}
			m.open(s, s.replicas[i])
		}
		m.shards = append(m.shards, s)
		for range 2000 {
			m.step()
		}
		for _, s := range m.shards {
			s.replicas[1].commit()
		}
		if a, b := s.replicas[0].dump(), s.replicas[1].dump(); a != b {
			t.Fatalf("seed %d: the replicas differ:\n%s\n%s", seed, a, b)
		}
		must(t, s.replicas[0].problems())
	}
	for _, name := range []string{"new", "retry", "superseded", "late", "forgotten", "record", "split"} {
		if seen[name] == 0 {
			t.Errorf("no seed reached the case %q", name)
		}
	}
}

func (m *writerModel) clock() Clock { return Clock{Now: m.rng.Int64N(hour), Elapsed: m.now - m.paused} }

func (m *writerModel) open(s *modelShard, h *harness) {
	cfg := testConfig(s.first, s.end)
	cfg.WriterBytes = m.bytes
	var err error
	h.Table, err = Open(cfg, h.store)
	must(m.t, err)
}

func (m *writerModel) step() {
	s, w := m.shards[m.rng.IntN(len(m.shards))], m.rng.IntN(1+m.rng.IntN(len(m.calls)))
	switch n := m.rng.IntN(100); {
	case n < 10 || m.calls[w] == nil:
		c := &modelCall{writer: WriterID{byte(w + 1)}, sequence: 1, start: m.now, results: map[int]string{}}
		if last := m.calls[w]; last != nil {
			c.sequence = last.sequence + 1
		}
		for range 1 + m.rng.IntN(2)*m.rng.IntN(8) {
			c.slots = append(c.slots, uint16(m.rng.IntN(8)))
		}
		m.calls[w] = c
		m.send(c)
	case n < 20:
		m.send(m.calls[w])
	case n < 88 && len(m.network) > 0:
		i := len(m.network) - 1 - m.rng.IntN(1+m.rng.IntN(len(m.network)))
		if a := m.network[i]; m.now < a.deadline {
			m.deliver(a)
		}
		if m.rng.IntN(4) > 0 {
			m.network = slices.Delete(m.network, i, i+1)
		}
	case n < 88:
	case n < 91:
		passed := m.rng.Int64N(Retention) >> m.rng.IntN(5)
		m.now, m.paused = m.now+passed, m.paused+passed*int64(m.rng.IntN(5)/4)
	case n < 95:
		clk := m.clock()
		s.replicas[0].sweepAll(clk)
		s.replicas[1].sweepAll(clk)
		s.replicas[0].commit()
	case n < 99:
		s.replicas[1].commit()
		if n < 97 {
			m.open(s, s.replicas[1])
		}
	case s.end-s.first > 1 && m.rng.IntN(4) == 0:
		m.split(s)
	}
}

func (m *writerModel) send(c *modelCall) {
	for i := range c.slots {
		a := modelAttempt{modelCall: c, ordinal: i, age: m.now - c.start, deadline: c.start + Retention}
		if a.age > MaxAge.Microseconds() {
			a.deadline = expiry.Never
		}
		m.network = append(m.network, a)
	}
}

func (m *writerModel) split(s *modelShard) {
	m.seen["split"]++
	child := &modelShard{first: (s.first + s.end) / 2, end: s.end, latest: map[WriterID]*modelCall{}}
	maps.Copy(child.latest, s.latest)
	s.end, m.shards = child.first, append(m.shards, child)
	for i, h := range s.replicas {
		h.update(func(b kv.Batch) error { return h.CopyWriters(b, testConfig(child.first, child.end).WriterPrefix) })
		h.commit()
		child.replicas[i] = &harness{t: m.t, store: h.store}
		m.open(s, h)
		m.open(child, child.replicas[i])
	}
}

func (m *writerModel) deliver(a modelAttempt) {
	slot, clk, start := a.slots[a.ordinal], m.clock(), time.Unix(1, 0)
	s := m.shards[slices.IndexFunc(m.shards, func(s *modelShard) bool { return s.first <= slot && slot < s.end })]
	id := ID{Writer: a.writer, Sequence: a.sequence, Ordinal: uint32(a.ordinal), Start: start}
	id.CheckAge(start.Add(time.Duration(a.age) * time.Microsecond))
	req, fresh := NewRequest(slot, id, []byte{byte(slot)}), fmt.Sprint(m.rng.Uint32())
	var statuses [2]Status
	var results [2]string
	for i, h := range s.replicas {
		status, result, err := h.Find(req, clk)
		must(m.t, err)
		statuses[i], results[i] = status, string(result)
		if status == New {
			h.Save(req, clk, []byte(fresh))
		}
		size := 0
		for _, w := range h.writers.byID {
			size += w.size()
		}
		if size != h.writers.bytes || size > m.bytes+bytesPerWriter {
			m.t.Fatalf("the writers use %d bytes and count %d, but the limit is %d", size, h.writers.bytes, m.bytes)
		}
	}
	m.seen["record"] += len(s.replicas[0].pending)
	s.replicas[0].commit()

	first, applied := a.results[a.ordinal]
	latest := s.latest[a.writer]
	superseded := latest != nil && latest.sequence > a.sequence
	name := ""
	switch status := statuses[0]; {
	case status != statuses[1] || results[0] != results[1]:
	case status == New && !applied && !id.Late && (!superseded || m.bytes < 1<<20):
		name = "new"
		a.results[a.ordinal] = fresh
		if !superseded {
			s.latest[a.writer] = a.modelCall
		}
	case status == Retry && applied && results[0] == first:
		name = "retry"
	case status == Expired && superseded:
		name = "superseded"
	case status == Expired && id.Late && !applied:
		name = "late"
	case status == Expired && id.Late && m.now >= a.start+Retention:
		name = "forgotten"
	}
	m.seen[name]++
	if name == "" {
		m.t.Fatalf("item %d of %+v at age %d and time %d: got the statuses %v and the results %q",
			a.ordinal, *a.modelCall, a.age, m.now, statuses, results)
	}
}
