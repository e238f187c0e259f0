package store

import (
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wire"
)

// applyRetain puts bounds into force. What the log has of before there were any counts as
// if it had been made now, without bytes.
func (m *Machine) applyRetain(body []byte) error {
	d := wire.Decoder{Rest: body}
	r := codec.DecodeRetention(&d)
	if err := d.Finish(); err != nil {
		return err
	}
	if m.retained.Marks == nil {
		m.retained.Marks = []codec.LogMark{{Pos: m.changeFloor, Time: m.entry.Now}}
	}
	m.retained.Bounds, m.retainedNew = r, true
	return nil
}

// logChanges adds a row to the change log.
func (m *Machine) logChanges(value []byte, last uint64) {
	r := row{key: codec.ChangeKey(nil, m.cfg.ID, last), value: value, last: last}
	if m.retained.Marks != nil {
		m.retained.Written += uint64(len(r.key) + len(value))
	}
	m.rows = append(m.rows, r)
}

func (m *Machine) trimChanges() {
	switch {
	case m.retained.Marks == nil:
	case m.retained.Advance(m.pos, m.entry.Now):
		m.changeFloor, m.retainedNew = m.retained.Marks[0].Pos, true
	}
}

// forgetChanges trims the whole change log.
func (m *Machine) forgetChanges() {
	m.changeFloor = m.pos
	if m.retained.Marks != nil {
		m.retained.Marks, m.retainedNew = []codec.LogMark{{m.pos, m.entry.Now, m.retained.Written}}, true
	}
}

func (m *Machine) cutRetained(b kv.Batch) error {
	if !m.retainedNew {
		return nil
	}
	m.retainedNew = false
	return b.Set(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalRetention), m.retained.Encode())
}

func (m *Machine) loadRetained(written uint64) error {
	row, err := codec.ReadLocal(m.cfg.Store, m.cfg.ID, codec.LocalRetention)
	if row == nil || err != nil {
		return err
	}
	m.retained, err = codec.DecodeLogRetention(row)
	m.retained.Written = written
	return err
}

// putRetention gives a shard that this node leads the bounds of its configuration.
func (g *Store) putRetention(mb *member) {
	s := mb.group.Load()
	if s == nil || !mb.views.IsLeader() {
		return
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return
	}
	defer v.Release()
	if v.Schema != nil && (v.Retention.Marks == nil || v.Retention.Bounds != g.cfg.Retain) {
		// A refused one is made good at the next look.
		_, _ = s.ProposeAsync(codec.EncodeSetRetention(g.cfg.Retain), shard.System)
	}
}
