package graph

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wire"
)

// propose implements peers.
func (g *Store) propose(own uint32, cmd []byte) error {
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

// deliver implements peers: on this node where it leads the shard, else through
// the node that does.
func (g *Store) deliver(ctx context.Context, to uint32, cmd []byte) (Future, bool, error) {
	if err := g.rest.wait(ctx); err != nil {
		return nil, false, err
	}
	p, err := g.take(to, cmd)
	if err == nil {
		return p, false, nil
	}
	if g.cfg.Remote == nil || !IsWrongReplica(err) {
		return nil, false, err
	}
	f := &farDelivery{done: make(chan struct{})}
	g.done.Go(func() { f.run(ctx, g.cfg.Remote, to, cmd) })
	return f, true, nil
}

// IsWrongReplica reports whether an error of the replica here says that nothing was
// proposed and another node may lead the shard.
func IsWrongReplica(err error) bool {
	if errors.Is(err, kv.ErrOutcomeUnknown) {
		return false
	}
	return errors.Is(err, kv.ErrNotLeader) || errors.Is(err, kv.ErrStopped) || errors.Is(err, kv.ErrReplicaFailed)
}

// farDelivery is a delivery on its way to another node. It ends with its context.
type farDelivery struct {
	done   chan struct{}
	result deliverResult
	err    error
}

func (f *farDelivery) run(ctx context.Context, r Remote, to uint32, cmd []byte) {
	defer close(f.done)
	b, err := r.Deliver(ctx, to, cmd)
	if err == nil {
		f.result, err = decodeDeliverResult(b)
	}
	f.err = err
}

func (f *farDelivery) Done() <-chan struct{} { return f.done }
func (f *farDelivery) Result() (any, error)  { return f.result, f.err }

// Deliver applies a delivery that another node's shard sends to one that this node
// leads, and returns the encoded answer. Bytes that are no delivery are refused
// before they come into the log.
func (g *Store) Deliver(ctx context.Context, to uint32, cmd []byte) ([]byte, error) {
	if err := checkDelivery(cmd); err != nil {
		return nil, fmt.Errorf("delivery to shard %d: %v", to, err) // the sender's fault, not corruption here
	}
	if to >= MaxShards {
		return nil, fmt.Errorf("delivery to shard %d of %d at most", to, MaxShards)
	}
	p, err := g.take(to, cmd)
	if err != nil {
		return nil, g.moved(to, err)
	}
	res, err := p.Wait(ctx)
	if err != nil {
		return nil, g.moved(to, err)
	}
	return res.(deliverResult).encode(), nil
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
	case cmd[0] == cmdDeliver || cmd[0] == cmdConvey:
		return g.knows(to, cmd)
	case cmd[0] == cmdRestore && restoreOp(cmd[1]) == RestoreOpStage && g.cfg.Admit != nil:
		return g.cfg.Admit(false) // what the cluster has is worth more than the room
	}
	return nil
}

// knows refuses a delivery of a newer schema than the shard has (RULES B7), before it
// comes into the log. The sender tries again; the shard's leader is about to put the newer
// one into it.
func (g *Store) knows(to uint32, cmd []byte) error {
	needs, err := deliveryVersion(cmd[0], cmd[1:])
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
	defer v.release()
	if v.schema == nil || v.schema.Version < needs {
		return fmt.Errorf("shard %d does not have version %d of the schema yet", to, needs)
	}
	return nil
}

func checkDelivery(cmd []byte) error {
	if len(cmd) == 0 {
		return errors.New("empty")
	}
	var err error
	switch cmd[0] {
	case cmdDeliver, cmdConvey:
		_, err = decodeDelivery(cmd[0], cmd[1:])
	case CmdStreamEnd:
		_, err = DecodeStreamEnd(cmd[1:])
	case cmdSkip:
		_, err = decodeSkip(cmd[1:])
	case CmdRepairInverse:
		_, err = DecodeRepairInverse(cmd[1:])
	case CmdCheckpoint:
		_, err = DecodeCheckpoint(cmd[1:])
	case CmdClearList:
		_, err = DecodeClearList(cmd[1:])
	case CmdAdjust:
		_, err = DecodeAdjustment(cmd[1:])
	case cmdRestore:
		_, err = decodeRestoreCommand(cmd[1:])
	default:
		err = errors.New("not a delivery")
	}
	return err
}

// encode is: cursor (uvarint) | length, why it was refused | owners, if any.
func (r deliverResult) encode() []byte {
	b := wire.AppendBytes(binary.AppendUvarint(nil, r.Cursor), r.Rejected)
	if r.owners != nil {
		b = append(b, encodeOwners(r.owners)...)
	}
	return b
}

func decodeDeliverResult(b []byte) (deliverResult, error) {
	d := wire.Decoder{Rest: b}
	r := deliverResult{Cursor: d.Uvarint(), Rejected: string(d.Bytes())}
	err := d.Err
	if err == nil && len(d.Rest) > 0 {
		r.owners, err = decodeOwners(d.Rest)
	}
	if err != nil {
		return r, fmt.Errorf("answer to a delivery: %w", err)
	}
	return r, nil
}
