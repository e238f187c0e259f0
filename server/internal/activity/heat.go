package activity

import (
	"math"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// The heat map has a row a minute and a column for each range of slots: 1.5 MB in all.
const (
	Slots         = 4096
	SlotsPerRange = 16
	Ranges        = Slots / SlotsPerRange
	MaxMinutes    = 360
)

// heat is the map. Rows are a ring; one that was not written for MaxMinutes is empty.
type heat struct {
	before [Ranges]load[uint64] // totals as of the last record
	rows   [MaxMinutes]struct {
		minute int64 // since 1970
		ranges [Ranges]load[uint32]
	}
}

type load[N uint32 | uint64] struct{ reads, writes N }

// RecordSlots adds what was done since the last call to the present minute. each tells the
// totals of all slots since the process began.
func (r *Recorder) RecordSlots(now time.Time, each func(tell func(slot int, reads, writes uint64))) {
	var totals [Ranges]load[uint64]
	each(func(slot int, reads, writes uint64) {
		t := &totals[slot/SlotsPerRange]
		t.reads, t.writes = t.reads+reads, t.writes+writes
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	minute := now.Unix() / 60
	row := &r.heat.rows[minute%MaxMinutes]
	if row.minute != minute {
		row.minute, row.ranges = minute, [Ranges]load[uint32]{}
	}
	for i := range totals {
		t, b, c := &totals[i], &r.heat.before[i], &row.ranges[i]
		c.reads, c.writes = sum(c.reads, t.reads-b.reads), sum(c.writes, t.writes-b.writes)
	}
	r.heat.before = totals
}

// sum stays at the largest number.
func sum(a uint32, b uint64) uint32 { return uint32(min(uint64(a)+b, math.MaxUint32)) }

// HeatMap is the map of the last minutes, the present one included.
func (r *Recorder) HeatMap(now time.Time, minutes int) *pb.GetHeatMapResponse {
	out := NewHeatMap(now, minutes)
	r.mu.Lock()
	defer r.mu.Unlock()
	for m := range minutes {
		row := &r.heat.rows[(out.GetFirst()+int64(m))%MaxMinutes]
		if row.minute != out.GetFirst()+int64(m) {
			continue
		}
		for i, c := range row.ranges {
			out.Reads[m*Ranges+i], out.Writes[m*Ranges+i] = c.reads, c.writes
		}
	}
	return out
}

// NewHeatMap is a map in which nothing was done.
func NewHeatMap(now time.Time, minutes int) *pb.GetHeatMapResponse {
	return &pb.GetHeatMapResponse{
		First: now.Unix()/60 - int64(minutes) + 1, Minutes: uint32(minutes), SlotsPerRange: SlotsPerRange,
		Reads: make([]uint32, minutes*Ranges), Writes: make([]uint32, minutes*Ranges),
	}
}

// MergeHeatMap adds the map of another node. Each node answers its own reads; all replicas apply each
// write, so that the one which applied most has them all.
func MergeHeatMap(into, from *pb.GetHeatMapResponse) {
	shift := int(from.GetFirst()-into.GetFirst()) * Ranges // clocks may differ, and a minute may have begun
	for i, n := range from.GetReads() {
		if at := i + shift; at >= 0 && at < len(into.Reads) {
			into.Reads[at] = sum(into.Reads[at], uint64(n))
		}
	}
	for i, n := range from.GetWrites() {
		if at := i + shift; at >= 0 && at < len(into.Writes) {
			into.Writes[at] = max(into.Writes[at], n)
		}
	}
}
