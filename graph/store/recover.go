package store

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv"
)

// RecoverCommand is what a shard applies first whose majority was lost.
func RecoverCommand() []byte { return []byte{codec.CmdRecover} }

// RecoverOwners belongs in the same entry, of a shard that was split: the split may be in what was
// lost, and the child lives on. claims are those to all slots, in order.
func RecoverOwners(claims []graph.ShardDescriptor) []byte { return codec.EncodeSetOwners(claims) }

func (m *Machine) applyRecover() error {
	m.pos += codec.RecoveryGap
	m.recoveries++
	m.recovered, m.ends.recovered = true, true
	m.leap()
	// What was lost is no state to be read any more: who follows the change log has to begin
	// anew, and caches have nothing of it.
	m.forgetChanges()
	for s := graph.Slot(0); s < graph.NumSlots; s++ {
		if m.owns(s) {
			m.touched = append(m.touched, graph.SlotPosition{Slot: s, Pos: m.pos})
		}
	}
	return nil
}

// leap has all receivers come to where the shard is now. They may have more than this replica knows
// to have given: they have to come past that, or it could not trim what they have, and no job and
// no backup would end.
func (m *Machine) leap() {
	for _, c := range m.owners {
		if c.Shard != m.cfg.ID {
			s := m.outStream(c.Shard)
			s.Last, s.Reach, s.outDirty, s.renewed = m.pos, m.pos, true, true
		}
	}
}

// applySkip takes no notice of a skip that was overtaken, nor of any in a shard that was
// never recovered: it has lost nothing.
func (m *Machine) applySkip(body []byte) (codec.DeliverResult, error) {
	k, err := codec.DecodeSkip(body)
	if err != nil {
		return codec.DeliverResult{}, err
	}
	s := m.stream(k.From)
	if m.recoveries > 0 && m.restore.epoch == k.Epoch && s.Cursor == k.Cursor && k.To > k.Cursor {
		s.Cursor, s.HasCursor, s.inDirty = k.To, true, true
	}
	return codec.DeliverResult{Cursor: s.Cursor}, nil
}

// cutRecoveries writes how often the shard was recovered: version [1] | count [8].
func (m *Machine) cutRecoveries(b kv.Batch) error {
	if !m.recovered {
		return nil
	}
	m.recovered = false
	return b.Set(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalRecoveries), encodeRecoveries(m.recoveries))
}

func encodeRecoveries(n uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{recoveriesVersion}, n)
}

const recoveriesVersion = 1

func (m *Machine) loadRecoveries() error {
	row, err := codec.ReadLocal(m.cfg.Store, m.cfg.ID, codec.LocalRecoveries)
	if row == nil || err != nil {
		return err
	}
	if len(row) != 9 || row[0] != recoveriesVersion {
		return kv.Corruptionf("row of recoveries of %d bytes", len(row))
	}
	m.recoveries = binary.BigEndian.Uint64(row[1:])
	return nil
}

// ReplicaParts names the state of a shard in the store of a node that is stopped.
func ReplicaParts(store kv.Store, id uint32, shards int) (kv.SpanSet, error) {
	m, err := openMachine(MachineConfig{ID: id, Store: store}, pagecache.New(1<<20))
	if err != nil {
		return kv.SpanSet{}, fmt.Errorf("shard %d: %w", id, err)
	}
	defer m.Close()
	return m.Parts(), nil
}
