package shard

import (
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pebblekv"
)

// staticMachine is a state machine whose stored rows never change.
type staticMachine struct{ shard uint32 }

func (m staticMachine) span() kv.Span {
	return kv.PrefixSpan(binary.BigEndian.AppendUint32([]byte{2}, m.shard))
}
func (m staticMachine) Apply(e kv.LogEntry) ([]any, error) {
	return make([]any, len(e.Commands)), nil
}
func (m staticMachine) WriteBatch(kv.Batch) error { return nil }
func (m staticMachine) Publish(uint64)            {}
func (m staticMachine) Parts() kv.SpanSet         { return kv.SpanSet{Data: m.span()} }
func (m staticMachine) Restore() error            { return nil }
func (m staticMachine) SetLeader(bool)            {}

// fillLikes writes size bytes of rows that resemble edge lists. Nine in ten have 2 to 20 edges, and
// the rest 100 to 512. An edge has a random 8-byte ID and a 5-byte time.
func fillLikes(t testing.TB, store kv.Store, span kv.Span, size int) {
	t.Helper()
	rng := rand.New(rand.NewPCG(1, 2))
	value := make([]byte, 0, 8<<10)
	for n := uint64(0); size > 0; {
		b := store.NewBatch()
		for range 1000 {
			edges := 2 + rng.IntN(19)
			if rng.IntN(10) == 0 {
				edges = 100 + rng.IntN(413)
			}
			value = append(value[:0], 1, byte(edges), byte(edges>>8))
			for range edges {
				value = binary.BigEndian.AppendUint64(value, rng.Uint64()>>2)
			}
			for range edges {
				value = append(value, 0, byte(rng.IntN(40)), byte(rng.Uint32()), byte(rng.Uint32()), byte(rng.Uint32()))
			}
			n++
			key := binary.BigEndian.AppendUint16(slices.Clone(span.Lower), uint16(n%4096))
			key = binary.BigEndian.AppendUint64(append(key, 0, 1), n*0x9e3779b97f4a7c15)
			if err := b.Set(append(key, 0, 1, 0), value); err != nil {
				t.Fatal(err)
			}
			size -= len(key) + 3 + len(value)
		}
		if err := b.Commit(kv.NoSync); err != nil {
			t.Fatal(err)
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if err := store.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := store.Compact(span); err != nil {
		t.Fatal(err)
	}
}

// copyTables copies the tables of a store to new files, synced, and returns their size.
func copyTables(t testing.TB, from, to string) (size int64) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(from, "*.sst"))
	if err != nil || len(files) == 0 {
		t.Fatal("no tables", err)
	}
	for _, name := range files {
		in, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		out, err := os.Create(filepath.Join(to, filepath.Base(name)))
		if err != nil {
			t.Fatal(err)
		}
		// Hide the *os.File types, or io.CopyBuffer might clone the file (reflink) instead of copying it.
		n, err := io.CopyBuffer(struct{ io.Writer }{out}, struct{ io.Reader }{in}, make([]byte, 1<<20))
		if err == nil {
			err = out.Sync()
		}
		if err != nil {
			t.Fatal(err)
		}
		size += n
		in.Close()
		out.Close()
	}
	return size
}

// BenchmarkTransfer sends a snapshot between two Pebble nodes over TCP, and compares that with a
// synced copy of the sender's tables. LIANA_TRANSFER_MB sets the size (default 256).
func BenchmarkTransfer(b *testing.B) {
	mb := 256
	if s := os.Getenv("LIANA_TRANSFER_MB"); s != "" {
		mb, _ = strconv.Atoi(s)
	}
	p := newTransferBench(b, mb<<20)
	var copied, sent time.Duration
	var size int64
	for range b.N {
		dir := b.TempDir()
		start := time.Now()
		size = copyTables(b, filepath.Join(p.dir, "n1", "state"), dir)
		copied += time.Since(start)
		if err := os.RemoveAll(dir); err != nil {
			b.Fatal(err)
		}
		sent += p.transfer()
	}
	b.ReportMetric(float64(size)/(1<<20), "MiB")
	rate := func(d time.Duration) float64 { return float64(size) * float64(b.N) / d.Seconds() / 1e6 }
	b.ReportMetric(rate(copied), "copy-MB/s")
	b.ReportMetric(rate(sent), "transfer-MB/s")
	b.ReportMetric(copied.Seconds()/sent.Seconds(), "of-a-copy")
}

// transferBench holds a leader that repeatedly sends its snapshot to new nodes.
type transferBench struct {
	b      testing.TB
	dir    string
	leader *Node
	shard  *Shard
	rounds int
	nodes  map[string]func(context.Context) (net.Conn, error)
}

func newTransferBench(b testing.TB, size int) *transferBench {
	p := &transferBench{b: b, dir: b.TempDir(), nodes: map[string]func(context.Context) (net.Conn, error){}}
	var state kv.Store
	p.leader, state = p.node("n1")
	fillLikes(b, state, staticMachine{1}.span(), size)
	s, err := p.leader.StartShard(Config{ID: 1, Machine: staticMachine{1}})
	p.must(err)
	p.shard = s
	p.must(s.WaitForLeadership(ctx(b)))
	for range 10 {
		_, err := s.Propose(ctx(b), []byte("x"))
		p.must(err)
	}
	p.must(p.leader.truncateForSnapshots())
	return p
}

func (b *transferBench) must(err error) {
	b.b.Helper()
	if err != nil {
		b.b.Fatal(err)
	}
}

// node opens a node that listens on a TCP port.
func (b *transferBench) node(id string) (*Node, kv.Store) {
	dir := filepath.Join(b.dir, id)
	state, err := pebblekv.Open(filepath.Join(dir, "state"), pebblekv.Options{})
	b.must(err)
	log, err := pebblekv.Open(filepath.Join(dir, "log"), pebblekv.Options{Profile: pebblekv.Log})
	b.must(err)
	n, err := OpenNode(NodeConfig{
		State: state, Log: log, StablePath: filepath.Join(dir, "raft.db"), NodeID: id, ClusterID: "one",
		Limits: Limits{KeepEntries: 1, KeepBytes: 1},
		Dial:   func(c context.Context, to string) (net.Conn, error) { return b.nodes[to](c) },
	})
	b.must(err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	b.must(err)
	b.nodes[id] = func(c context.Context) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(c, "tcp", l.Addr().String())
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go n.Accept(c)
		}
	}()
	b.b.Cleanup(func() {
		b.must(n.Close())
		l.Close()
		<-done
		b.must(state.Close())
		b.must(log.Close())
		if id != "n1" {
			b.must(os.RemoveAll(dir))
		}
	})
	return n, state
}

// transfer adds a replica on a new node and returns the time until it has installed the snapshot.
func (b *transferBench) transfer() time.Duration {
	b.rounds++
	id := "m" + strconv.Itoa(b.rounds)
	n, state := b.node(id)
	replica, err := n.NewReplica(1)
	b.must(err)
	s, err := n.StartShard(Config{ID: 1, Machine: staticMachine{1}, Join: true})
	b.must(err)
	start := time.Now()
	b.must(b.shard.AddLearner(ctx(b.b), replica))
	for s.Status().SnapshotsInstalled == 0 {
		if time.Since(start) > 5*time.Minute {
			b.b.Fatal("no snapshot after 5 minutes")
		}
		time.Sleep(time.Millisecond)
	}
	elapsed := time.Since(start)
	it, err := state.NewIter(staticMachine{1}.span())
	b.must(err)
	if !it.First() {
		b.b.Error("nothing arrived")
	}
	b.must(it.Close())
	b.must(b.shard.RemoveReplica(ctx(b.b), replica))
	b.must(s.Close())
	if left, err := filepath.Glob(filepath.Join(b.dir, "*", "snapshot-*")); err != nil || len(left) > 0 {
		b.b.Error("left over:", strings.Join(left, " "), err)
	}
	return elapsed
}
