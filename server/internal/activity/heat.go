package activity

import (
	"math"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// The heat map has one row per minute and one column per range of slots.
const (
	Slots         = 4096
	SlotsPerRange = 16
	Ranges        = Slots / SlotsPerRange
	MaxMinutes    = 360
)

// heatMap is a ring buffer of per-minute counts.
type heatMap struct {
	previous [Ranges]load[uint64] // totals at the previous RecordSlots
	rows     [MaxMinutes]struct {
		minute int64 // minutes since the Unix epoch
		ranges [Ranges]load[uint32]
	}
}

type load[N uint32 | uint64] struct{ reads, writes N }

// RecordSlots adds the reads and writes since the previous call to the heat map's row for the
// current minute. forEachSlot must yield the cumulative totals of every slot.
func (r *Recorder) RecordSlots(now time.Time, forEachSlot func(yield func(slot int, reads, writes uint64))) {
	var totals [Ranges]load[uint64]
	forEachSlot(func(slot int, reads, writes uint64) {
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
		t, b, c := &totals[i], &r.heat.previous[i], &row.ranges[i]
		c.reads, c.writes = saturatingAdd(c.reads, t.reads-b.reads), saturatingAdd(c.writes, t.writes-b.writes)
	}
	r.heat.previous = totals
}

func saturatingAdd(a uint32, b uint64) uint32 { return uint32(min(uint64(a)+b, math.MaxUint32)) }

// HeatMap returns the reads and writes per slot range for the given number of minutes, ending with
// the current minute.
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

// NewHeatMap returns an empty heat map that ends with the current minute.
func NewHeatMap(now time.Time, minutes int) *pb.GetHeatMapResponse {
	return &pb.GetHeatMapResponse{
		First: now.Unix()/60 - int64(minutes) + 1, Minutes: uint32(minutes), SlotsPerRange: SlotsPerRange,
		Reads: make([]uint32, minutes*Ranges), Writes: make([]uint32, minutes*Ranges),
	}
}

// MergeHeatMap adds another node's heat map. Reads are summed because one node serves each read.
// Writes use the maximum because every replica applies each write.
func MergeHeatMap(into, from *pb.GetHeatMapResponse) {
	shift := int(from.GetFirst()-into.GetFirst()) * Ranges // the nodes may disagree on the current minute
	for i, n := range from.GetReads() {
		if at := i + shift; at >= 0 && at < len(into.Reads) {
			into.Reads[at] = saturatingAdd(into.Reads[at], uint64(n))
		}
	}
	for i, n := range from.GetWrites() {
		if at := i + shift; at >= 0 && at < len(into.Writes) {
			into.Writes[at] = max(into.Writes[at], n)
		}
	}
}
