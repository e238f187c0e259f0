package activity

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	// MaxMinutes is how long the history of hot vertices is kept.
	MaxMinutes = 360
	// HotPerMinute is the number of hot vertices that are kept for each minute.
	HotPerMinute = 16
)

// hotHistory holds the hot vertices of one node by minutes since the Unix epoch. The messages are immutable.
type hotHistory map[int64][]*toolsv1.HotVertex

func (h hotHistory) expire(now time.Time) {
	maps.DeleteFunc(h, func(minute int64, _ []*toolsv1.HotVertex) bool { return minute <= now.Unix()/60-MaxMinutes })
}

// recent returns the hot vertices of the given number of minutes, ending with the current one.
func (h hotHistory) recent(now time.Time, minutes int) (hot []*toolsv1.HotVertex) {
	last := now.Unix() / 60
	for minute := last - int64(minutes) + 1; minute <= last; minute++ {
		hot = append(hot, h[minute]...)
	}
	return hot
}

// update stores a newer report from the same node. It keeps the larger of two counts, because a node
// that has restarted no longer reports the time before the restart.
func (h hotHistory) update(report []*toolsv1.HotVertex) {
	byMinute := map[int64][]*toolsv1.HotVertex{}
	for _, v := range report {
		byMinute[v.GetMinute()] = append(byMinute[v.GetMinute()], v)
	}
	for minute, hot := range byMinute { // any order: the minutes are independent
		h[minute] = mergeHot(h[minute], hot, larger, larger)
	}
}

// mergeHot returns the hottest vertices of a and b for each minute. It combines the counts of a
// vertex that is in both with the given functions. It does not modify its arguments.
func mergeHot(a, b []*toolsv1.HotVertex, reads, writes func(x, y uint32) uint32) []*toolsv1.HotVertex {
	type identity struct {
		minute              int64
		slot                uint32
		vertexType, id, key string
	}

	var all []*toolsv1.HotVertex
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

	total := func(v *toolsv1.HotVertex) uint64 { return uint64(v.GetReads()) + uint64(v.GetWrites()) }
	slices.SortStableFunc(all, func(x, y *toolsv1.HotVertex) int {
		return cmp.Or(cmp.Compare(x.GetMinute(), y.GetMinute()), cmp.Compare(total(y), total(x)))
	})

	var out []*toolsv1.HotVertex
	for i, v := range all {
		if i < HotPerMinute || all[i-HotPerMinute].GetMinute() != v.GetMinute() {
			out = append(out, v)
		}
	}
	return out
}

func larger(a, b uint32) uint32        { return max(a, b) }
func saturatingAdd(a, b uint32) uint32 { return Saturate(uint64(a) + uint64(b)) }

// Saturate converts a count to the type of the fields of a HotVertex.
func Saturate(n uint64) uint32 { return uint32(min(n, math.MaxUint32)) }

// RecordHotVertices adds the accesses since the previous call to the current minute. It takes
// ownership of the messages and sets their Minute fields.
func (r *Recorder) RecordHotVertices(now time.Time, hot []*toolsv1.HotVertex) {
	minute := now.Unix() / 60
	for _, v := range hot {
		v.Minute = minute
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.hot.expire(now)
	r.hot[minute] = mergeHot(r.hot[minute], hot, saturatingAdd, saturatingAdd)
}

// HotVertices returns this node's hot vertices for the given number of minutes, ending with the
// current minute. The caller must not modify the messages.
func (r *Recorder) HotVertices(now time.Time, minutes int) []*toolsv1.HotVertex {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hot.recent(now, minutes)
}
