package outbox_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/proto/clocktest"
)

// A cluster connects real state machines through one Sender. The test decides when each command is
// built, applied and completed.
type cluster struct {
	t        *testing.T
	store    kv.Store
	sender   *outbox.Sender
	machines []*state.Machine
	outboxes []*outbox.Outbox
	sent     map[uint64]int // number of changes, by note
	trims    int

	mu    sync.Mutex
	calls []*call
}

type call struct {
	to      uint32
	command outbox.Command // nil for ProposeLocal
	cmd     []byte
	results []codec.DeliverResult
}

func newCluster(t *testing.T, shards uint32) *cluster {
	c := &cluster{t: t, store: kvtest.NewMem(graph.Merger()), sent: map[uint64]int{}}
	c.sender = outbox.NewSender(c)
	t.Cleanup(func() {
		c.sender.Close()
		for _, m := range c.machines {
			m.Close()
		}
	})
	for id := range shards {
		c.open(id, shards)
	}
	return c
}

// open starts the next shard as a leader. It uses shards only if the shard has no stored state.
func (c *cluster) open(id, shards uint32) {
	m := graphtest.OpenInitialized(c.t, c.store, id, shards)
	o := outbox.New(m.Views(), c.sender)
	m.SetOutboxListener(o)
	m.SetLeader(true)
	c.machines, c.outboxes = append(c.machines, m), append(c.outboxes, o)
}

func (c *cluster) add(k *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = append(c.calls, k)
}

func (c *cluster) take() []*call {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	calls := c.calls
	c.calls = nil
	return calls
}

func (c *cluster) Send(_ context.Context, to uint32, cmd outbox.Command) {
	c.add(&call{to: to, command: cmd})
}
func (*cluster) ObserveOwners(graph.Owners) {}

func (c *cluster) ProposeLocal(id uint32, cmd []byte) error {
	c.add(&call{to: id, cmd: cmd})
	return nil
}

// step takes a call through its next stage, and requeues it unless it is finished.
func (c *cluster) step(k *call, ordered bool) {
	switch {
	case k.command == nil:
		c.trims++
		graphtest.MustApply(c.t, c.machines[k.to], 1, k.cmd)
		return
	case k.cmd == nil:
		if k.cmd = k.command.Build(ordered); k.cmd == nil {
			k.command.Done(nil, nil)
			return
		}
	case k.results == nil:
		k.results = codec.DeliverResults(graphtest.MustApply(c.t, c.machines[k.to], 1, k.cmd)[0])
	default:
		k.command.Done(k.results, nil)
		return
	}
	c.add(k)
}

// run runs all calls for a few trim intervals, except for deliveries to the stalled shards.
func (c *cluster) run(stalled ...uint32) {
	for range 400 {
		for _, k := range c.take() {
			if k.command != nil && slices.Contains(stalled, k.to) {
				c.add(k)
			} else {
				c.step(k, true)
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (c *cluster) vertex(typ graph.VertexType, shard uint32) uint64 {
	own := c.machines[shard].Views().Peek().Descriptor
	return graphtest.IDInSlots(typ, own.First, own.Last, 1)
}

// toggle applies one entry that toggles a like n times for each of the destination shards.
func (c *cluster) toggle(from uint32, n int, to ...uint32) {
	props, err := graph.EncodeProps(map[string]string{"about": strings.Repeat("x", 1000)})
	graphtest.Must(c.t, err)
	var cmds [][]byte
	for _, shard := range to {
		m := graph.Mutation{
			Op: graph.OpToggle, Type: 1, Src: c.vertex(1, from), Dst: c.vertex(2, shard), Time: 1, Props: props,
		}
		cmds = append(cmds, slices.Repeat([][]byte{graphtest.MutateCommand(m)}, n)...)
		c.sent[m.Dst] += n
	}
	graphtest.MustApply(c.t, c.machines[from], 1, cmds...)
}

func (c *cluster) storedRows(shard uint32) (n int) {
	it, err := c.store.NewIter(kv.PrefixSpan(codec.AppendLocalKey(nil, shard, codec.LocalOutbox)))
	graphtest.Must(c.t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	return n
}

// verify checks that every change has arrived once and in order, and that all outboxes are empty.
func (c *cluster) verify() {
	c.t.Helper()
	for i, m := range c.machines {
		got, note := 0, c.vertex(2, uint32(i))
		changes, err := m.Views().Peek().Changes(0)
		for _, change := range changes {
			if change.List.Dir == graph.In {
				got++
			}
		}
		if mismatches := m.Views().Mismatches.Load(); err != nil || got != c.sent[note] || mismatches > 0 {
			c.t.Errorf("shard %d: got %d changes, %d mismatches and error %v, want %d changes",
				i, got, mismatches, err, c.sent[note])
		}
		if rows, pending := c.storedRows(uint32(i)), c.outboxes[i].Pending(); rows > 0 || pending > 0 {
			c.t.Errorf("shard %d has %d stored and %d pending outbox rows, want none", i, rows, pending)
		}
	}
}

func TestCommandsAndRowsDoNotGrowWithPairsOfShards(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		var all []uint32
		for id := range uint32(codec.StreamsPerRow + 2) {
			all = append(all, id)
		}
		c := newCluster(t, uint32(len(all)))
		for _, from := range all {
			c.toggle(from, 1, all...)
			if c.storedRows(from) != 1 {
				t.Errorf("one entry wrote %d outbox rows, want 1", c.storedRows(from))
			}
		}
		if len(c.calls) != len(all) {
			t.Errorf("got %d delivery commands, want %d", len(c.calls), len(all))
		}
		c.run()
		if c.trims != len(all) {
			t.Errorf("got %d trim commands, want %d", c.trims, len(all))
		}
		c.verify()
		streams, err := codec.ReadStreams(c.store, 0)
		graphtest.Must(t, err)
		for _, remote := range all[1:] {
			if s := streams[remote]; s == nil || s.Cursor == 0 || s.Last == 0 || s.Trimmed != s.Last {
				t.Errorf("stored stream to shard %d = %+v, want a cursor and all records trimmed", remote, s)
			}
		}
	})
}

// A shard that does not respond delays neither the delivery nor the deletion of other shards' rows.
func TestStalledShardDoesNotBlockOthers(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		const rounds = 5
		const rows = 6 * rounds // The records of a round for the stalled shard span six rows.
		for range rounds {
			c.toggle(0, 701, 1, 2) // Together, the rows overflow the queues.
			c.toggle(0, 1, 1)
		}
		c.run(2)
		if got, pending := c.storedRows(0), c.outboxes[0].Pending(); got != rows || pending != rows {
			t.Errorf("got %d stored and %d pending rows, want only the %d for the stalled shard", got, pending, rows)
		}
		c.toggle(0, 1, 2)
		c.run()
		c.verify()
	})
}

// Commands are delayed, reordered and lost at every stage, and the sending shards change leaders.
func TestRecordsArriveOnceDespiteFailures(t *testing.T) {
	for seed := range uint64(10) {
		clocktest.Run(t, func(t *testing.T) {
			c, r := newCluster(t, 4), rand.New(rand.NewPCG(seed, 0))
			for range 200 {
				c.toggle(r.Uint32N(4), 1+r.IntN(3), r.Uint32N(4), r.Uint32N(4))
				for _, k := range c.take() {
					switch n := r.IntN(12); {
					case n > 5 || k.command == nil:
						c.step(k, seed%2 == 0)
					case n == 0:
						k.command.Done(nil, graph.ErrUnreachable)
					default:
						c.add(k)
					}
				}
				if r.IntN(30) == 0 {
					c.machines[r.IntN(4)].SetLeader(true)
				}
				time.Sleep(time.Duration(r.IntN(200)) * time.Millisecond)
			}
			c.run()
			c.verify()
		})
	}
}
