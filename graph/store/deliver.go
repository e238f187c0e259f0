package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/kv/shard"
)

// ProposeLocal implements peers.
func (g *Store) ProposeLocal(own uint32, cmd []byte) error {
	if g.rest.left() > 0 {
		return errors.New("streams rest") // what is trimmed now might be missed in a backup
	}
	s, err := g.running(own)
	if err != nil {
		return err
	}
	_, err = s.ProposeAsync(cmd, shard.System)
	return err
}

// Send implements peers: on this node where it leads the shard, else through
// the node that does.
func (g *Store) Send(ctx context.Context, to uint32, cmd []byte) (outbox.Future, bool, error) {
	if err := g.rest.wait(ctx); err != nil {
		return nil, false, err
	}
	p, err := g.take(to, cmd)
	if err == nil {
		return p, false, nil
	}
	if g.cfg.Remote == nil || !graph.IsWrongReplica(err) {
		return nil, false, err
	}
	f := &farDelivery{done: make(chan struct{})}
	g.done.Go(func() { f.run(ctx, g.cfg.Remote, to, cmd) })
	return f, true, nil
}

// farDelivery is a delivery on its way to another node. It ends with its context.
type farDelivery struct {
	done   chan struct{}
	result codec.DeliverResult
	err    error
}

func (f *farDelivery) run(ctx context.Context, r Remote, to uint32, cmd []byte) {
	defer close(f.done)
	b, err := r.Deliver(ctx, to, cmd)
	if err == nil {
		f.result, err = codec.DecodeDeliverResult(b)
	}
	f.err = err
}

func (f *farDelivery) Done() <-chan struct{} { return f.done }
func (f *farDelivery) Result() (any, error)  { return f.result, f.err }

// Deliver applies a delivery that another node's shard sends to one that this node
// leads, and returns the encoded answer. Bytes that are no delivery are refused
// before they come into the log.
func (g *Store) Deliver(ctx context.Context, to uint32, cmd []byte) ([]byte, error) {
	if err := codec.CheckDelivery(cmd); err != nil {
		return nil, fmt.Errorf("delivery to shard %d: %v", to, err) // the sender's fault, not corruption here
	}
	if to >= graph.MaxShards {
		return nil, fmt.Errorf("delivery to shard %d of %d at most", to, graph.MaxShards)
	}
	p, err := g.take(to, cmd)
	if err != nil {
		return nil, g.moved(to, err)
	}
	res, err := p.Wait(ctx)
	if err != nil {
		return nil, g.moved(to, err)
	}
	return res.(codec.DeliverResult).Encode(), nil
}

// take puts a command of another shard into the log of one that this node leads.
func (g *Store) take(to uint32, cmd []byte) (*shard.Proposal, error) {
	s, err := g.running(to)
	if err != nil {
		return nil, err
	}
	if err := g.mayCome(to, cmd); err != nil {
		return nil, err
	}
	return s.ProposeAsync(cmd, shard.System)
}

// mayCome says why a command of another shard, or of a restore, is not to come into the log of
// a shard now. Its sender tries again.
func (g *Store) mayCome(to uint32, cmd []byte) error {
	switch {
	case cmd[0] == codec.CmdDeliver:
		return g.knows(to, cmd)
	case cmd[0] == codec.CmdRestore && codec.RestoreOp(cmd[1]) == codec.RestoreOpStage && g.cfg.Admit != nil:
		return g.cfg.Admit(false) // what the cluster has is worth more than the room
	}
	return nil
}

// knows refuses a delivery of a newer schema than the shard has (RULES B7), before it
// comes into the log. The sender tries again; the shard's leader is about to put the newer
// one into it.
func (g *Store) knows(to uint32, cmd []byte) error {
	needs, err := codec.DeliveryVersion(cmd[1:])
	if err != nil {
		return err
	}
	mb, err := g.member(to)
	if err != nil || !mb.views.IsLeader() { // who leads knows better
		return err
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return err
	}
	defer v.Release()
	if v.Schema == nil || v.Schema.Version < needs {
		return fmt.Errorf("shard %d does not have version %d of the schema yet", to, needs)
	}
	return nil
}
