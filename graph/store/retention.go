package store

import (
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/shard"
)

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
	if v.Schema != nil && (v.Retention.Marks == nil || v.Retention.Bounds != g.cfg.Retention) {
		// A refused one is made good at the next look.
		_, _ = s.ProposeAsync(codec.EncodeSetRetention(g.cfg.Retention), shard.System)
	}
}
