package restore

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

// stallTimeout is how long DeliverOutboxes may make no progress before it reports the backup as corrupt.
const stallTimeout = 30 * time.Second

// DeliverOutboxes applies the cross-shard updates that were still undelivered when the backup was taken.
// Afterward, every edge has its inverse copy, and all counters that are derived from edges are exact.
func (a *Archive) DeliverOutboxes(ctx context.Context) error {
	n := newNetwork()
	defer n.close()
	return n.start(ctx, a, 0)
}

func newNetwork() *network {
	n := &network{replicas: map[uint32]*replica{}}
	n.sender = outbox.NewSender(n)
	return n
}

// start opens the shards of a and delivers their outboxes. replayTime is the end of a replay, or 0 for none.
func (n *network) start(ctx context.Context, a *Archive, replayTime int64) error {
	cache := pagecache.New(64 << 20)
	for id, s := range a.shards {
		cfg := state.Config{ID: id, Store: a.store, Lists: edgelist.DefaultOptions(), Replay: replayTime != 0}
		m, err := state.Open(cfg, cache)
		if err != nil {
			return err
		}
		r := &replica{now: max(s.Time, replayTime), machine: m, outbox: outbox.New(m.Views(), n.sender)}
		m.SetOutboxListener(r.outbox)
		n.replicas[id] = r
		if v := m.Views().Peek(); v.Schema == nil || v.Descriptor == nil {
			return kv.Corruptionf("backup: shard %d has no schema or no slot range", id)
		}
	}
	n.setLeader(true)
	return n.waitUntilDelivered(ctx)
}

type replica struct {
	now    int64 // log time of the backup, or the end of the replay
	outbox *outbox.Outbox

	mu      sync.Mutex // serializes calls to machine
	machine *state.Machine
}

// A network connects the outboxes of an archive's shards.
type network struct {
	sender            *outbox.Sender
	sends             sync.WaitGroup
	replicas          map[uint32]*replica
	started, finished atomic.Uint64 // commands that apply has started and finished
}

// setLeader starts or stops all outboxes.
func (n *network) setLeader(leader bool) {
	for _, r := range n.replicas {
		r.mu.Lock()
		r.machine.SetLeader(leader)
		r.mu.Unlock()
	}
}

func (n *network) close() {
	n.setLeader(false) // No outbox may deliver to a closed state machine.
	n.sender.Close()
	n.sends.Wait()
	for _, r := range n.replicas {
		r.machine.Close()
	}
}

func (n *network) waitUntilDelivered(ctx context.Context) error {
	for last, lastProgress := n.started.Load(), time.Now(); ; {
		// Applying a command can add outbox records. Empty outboxes therefore count as delivered only if
		// no command ran while they were inspected.
		started := n.started.Load()
		delivered := n.finished.Load() == started
		for _, r := range n.replicas {
			if err := r.machine.Views().Fault(); err != nil {
				return err
			}
			if err := n.continueFanOut(r); err != nil {
				return err
			}
			delivered = delivered && r.outbox.AckedUpTo(math.MaxUint64)
		}

		switch {
		case delivered && n.started.Load() == started:
			return nil
		case started != last:
			last, lastProgress = started, time.Now()
		case time.Since(lastProgress) > stallTimeout:
			return kv.Corruptionf("backup: the shards are inconsistent: "+
				"delivery of pending cross-shard updates made no progress for %v", stallTimeout)
		}

		if err := wait.Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
}

// continueFanOut applies a step of one of the shard's fan-outs, if it has any. A restore does not continue them.
func (n *network) continueFanOut(r *replica) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	fanOuts := r.machine.Views().Peek().FanOuts
	if len(fanOuts) == 0 {
		return nil
	}
	_, err := n.apply(r, codec.EncodeFanOutStep(fanOuts[0].Key))
	return err
}

// apply applies and commits one command. r.mu must be held.
func (n *network) apply(r *replica, cmd []byte) (any, error) {
	index := n.started.Add(1)
	defer n.finished.Add(1)
	results, err := r.machine.Apply(kv.LogEntry{Index: index, Term: 1, Now: r.now, Commands: [][]byte{cmd}})
	if err != nil {
		return nil, err
	}
	return results[0], r.machine.Commit()
}

// Send applies a batch of outbox records to the receiving shard. It uses a new goroutine, because
// the caller may hold the mutex of the sending shard.
func (n *network) Send(_ context.Context, to uint32, c outbox.Command) {
	n.sends.Go(func() { c.Done(n.deliver(to, c)) })
}

func (n *network) deliver(to uint32, c outbox.Command) ([]codec.DeliverResult, error) {
	r := n.replicas[to]
	if r == nil {
		return nil, fmt.Errorf("shard %d is not in the backup", to)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	cmd := c.Build(false)
	if cmd == nil {
		return nil, nil
	}
	result, err := n.apply(r, cmd)
	return codec.DeliverResults(result), err
}

// ProposeLocal applies a command from a shard's outbox to that same shard.
func (n *network) ProposeLocal(id uint32, cmd []byte) error {
	r := n.replicas[id]
	r.mu.Lock()
	defer r.mu.Unlock()
	_, err := n.apply(r, cmd)
	return err
}

// ObserveOwners does nothing, because an archive has no router to update.
func (*network) ObserveOwners(graph.Owners) {}
