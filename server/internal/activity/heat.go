package activity

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// The heat map has one row per minute and one column per range of slots.
const (
	Slots         = 4096
	SlotsPerRange = 16
	Ranges        = Slots / SlotsPerRange
	MaxMinutes    = 360
	// HotPerMinute is the number of hot vertices that are kept for each minute.
	HotPerMinute = 16
)

// heatMap holds the rows of one node by minutes since the Unix epoch. It omits idle minutes.
type heatMap map[int64]*heatRow

type heatRow struct {
	ranges [Ranges]load[uint32]
	hot    []*pb.HotVertex // the elements are immutable
}

type load[N uint32 | uint64] struct{ reads, writes N }

// row returns the row for a minute, and creates it if necessary.
func (h heatMap) row(minute int64) *heatRow {
	if h[minute] == nil {
		h[minute] = new(heatRow)
	}
	return h[minute]
}

func (h heatMap) expire(now time.Time) {
	maps.DeleteFunc(h, func(minute int64, _ *heatRow) bool { return minute <= now.Unix()/60-MaxMinutes })
}

// addTo adds the node's load to out. Reads are summed because one node serves each read. Writes use
// the maximum because every replica applies each write.
func (h heatMap) addTo(out *pb.GetHeatMapResponse) {
	var hot []*pb.HotVertex
	for m := range int(out.GetMinutes()) {
		row := h[out.GetFirst()+int64(m)]
		if row == nil {
			continue
		}
		for i, c := range row.ranges {
			at := m*Ranges + i
			out.Reads[at], out.Writes[at] = saturatingAdd(out.Reads[at], c.reads), max(out.Writes[at], c.writes)
		}
		hot = append(hot, row.hot...)
	}
	out.HotVertices = mergeHot(out.GetHotVertices(), hot, saturatingAdd, larger)
}

// update stores a newer report from the same node. It keeps the larger of two counts, because a node
// that has restarted reports zeros for the time before the restart.
func (h heatMap) update(report *pb.GetHeatMapResponse) {
	for i := range min(len(report.GetReads()), len(report.GetWrites())) {
		if reads, writes := report.Reads[i], report.Writes[i]; reads > 0 || writes > 0 {
			c := &h.row(report.GetFirst() + int64(i/Ranges)).ranges[i%Ranges]
			c.reads = max(c.reads, reads)
			c.writes = max(c.writes, writes)
		}
	}
	byMinute := map[int64][]*pb.HotVertex{}
	for _, v := range report.GetHotVertices() {
		byMinute[v.GetMinute()] = append(byMinute[v.GetMinute()], v)
	}
	for minute, hot := range byMinute { // any order: the rows are independent
		row := h.row(minute)
		row.hot = mergeHot(row.hot, hot, larger, larger)
	}
}

// mergeHot returns the hottest vertices of a and b for each minute. It combines the counts of a
// vertex that is in both with the given functions. It does not modify its arguments.
func mergeHot(a, b []*pb.HotVertex, reads, writes func(x, y uint32) uint32) []*pb.HotVertex {
	type identity struct {
		minute              int64
		slot                uint32
		vertexType, id, key string
	}

	var all []*pb.HotVertex
	index := map[identity]int{}
	for _, v := range slices.Concat(a, b) {
		id := identity{v.GetMinute(), v.GetSlot(), v.GetVertex().GetType(), v.GetVertex().GetId(), v.GetKey()}
		i, ok := index[id]
		if !ok {
			index[id], all = len(all), append(all, v)
			continue
		}
		sum := proto.CloneOf(all[i])
		sum.Reads, sum.Writes = reads(sum.GetReads(), v.GetReads()), writes(sum.GetWrites(), v.GetWrites())
		all[i] = sum
	}

	total := func(v *pb.HotVertex) uint64 { return uint64(v.GetReads()) + uint64(v.GetWrites()) }
	slices.SortStableFunc(all, func(x, y *pb.HotVertex) int {
		return cmp.Or(cmp.Compare(x.GetMinute(), y.GetMinute()), cmp.Compare(total(y), total(x)))
	})

	var out []*pb.HotVertex
	for i, v := range all {
		if i < HotPerMinute || all[i-HotPerMinute].GetMinute() != v.GetMinute() {
			out = append(out, v)
		}
	}
	return out
}

func larger(a, b uint32) uint32        { return max(a, b) }
func saturatingAdd(a, b uint32) uint32 { return Saturate(uint64(a) + uint64(b)) }

// Saturate converts a count to the type that the heat map uses.
func Saturate(n uint64) uint32 { return uint32(min(n, math.MaxUint32)) }

// RecordSlots adds the reads and writes since the previous call to the heat map's row for the
// current minute. forEachSlot must yield the cumulative totals of every slot.
func (r *Recorder) RecordSlots(now time.Time, forEachSlot func(yield func(slot int, reads, writes uint64))) {
	var totals [Ranges]load[uint64]
	forEachSlot(func(slot int, reads, writes uint64) {
		t := &totals[slot/SlotsPerRange]
		t.reads = t.reads + reads
		t.writes = t.writes + writes
	})

	r.mu.Lock()
	defer r.mu.Unlock()

	r.heat.expire(now)
	if totals == r.slotTotals {
		return
	}

	row := r.heat.row(now.Unix() / 60)
	for i := range totals {
		t := &totals[i]
		b := &r.slotTotals[i]
		c := &row.ranges[i]
		c.reads = saturatingAdd(c.reads, Saturate(t.reads-b.reads))
		c.writes = saturatingAdd(c.writes, Saturate(t.writes-b.writes))
	}
	r.slotTotals = totals
}

// RecordHotVertices adds the accesses since the previous call to the current minute. It takes
// ownership of the messages and sets their Minute fields.
func (r *Recorder) RecordHotVertices(now time.Time, hot []*pb.HotVertex) {
	if len(hot) == 0 {
		return
	}
	for _, v := range hot {
		v.Minute = now.Unix() / 60
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	row := r.heat.row(now.Unix() / 60)
	row.hot = mergeHot(row.hot, hot, saturatingAdd, saturatingAdd)
}

// HeatMap returns this node's reads and writes per slot range for the given number of minutes,
// ending with the current minute.
func (r *Recorder) HeatMap(now time.Time, minutes int) *pb.GetHeatMapResponse {
	out := &pb.GetHeatMapResponse{
		First:         now.Unix()/60 - int64(minutes) + 1,
		Minutes:       uint32(minutes),
		SlotsPerRange: SlotsPerRange,
		Reads:         make([]uint32, minutes*Ranges),
		Writes:        make([]uint32, minutes*Ranges),
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.heat.addTo(out)
	return out
}
