package server

import (
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/api"
)

// withdrawDelay is how long a node keeps announcing a slot that it no longer serves. It outlasts an election or a
// short lag, which would otherwise move the reads of all clients away and back.
const withdrawDelay = 3 * time.Second

// servedSlots holds the time until which each slot is announced. It tracks slots instead of shards, so that both
// halves of a split remain announced while the new shard elects its leader.
type servedSlots [graph.NumSlots]time.Time

// update records which shards the node serves now, and returns the slots to announce.
func (s *servedSlots) update(owners graph.Owners, serves func(shard uint32) bool, now time.Time) []*pb.SlotRange {
	until := now.Add(withdrawDelay)
	for _, d := range owners {
		if !serves(d.Shard) {
			continue
		}
		for slot := d.First; slot <= d.Last; slot++ {
			s[slot] = until
		}
	}

	var ranges []*pb.SlotRange
	for slot := range uint32(graph.NumSlots) {
		if !now.Before(s[slot]) {
			continue
		}
		if n := len(ranges); n > 0 && ranges[n-1].Last+1 == slot {
			ranges[n-1].Last = slot
		} else {
			ranges = append(ranges, &pb.SlotRange{First: slot, Last: slot})
		}
	}
	return ranges
}

// announce tells the clients which slots this node serves, if that or the vertex types have changed.
func (s *Server) announce(served *servedSlots) {
	a := s.attached.Load()
	if a == nil || a.ServesShard == nil {
		return
	}

	s.mux.Announce(&pb.Announcement{
		Slots:       served.update(a.Backend.Owners(), a.ServesShard, time.Now()),
		VertexTypes: api.VertexTypeHashes(a.Backend.Schema()),
	})
}
