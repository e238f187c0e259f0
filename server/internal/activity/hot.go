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

const (
	// MaxMinutes is how long the history of hot vertices is kept.
	MaxMinutes = 360
	// HotPerMinute is the number of hot vertices that are kept for each minute.
	HotPerMinute = 16
)

// hotHistory holds the hot vertices of one node by minutes since the Unix epoch. The messages are immutable.
type hotHistory map[int64][]*pb.HotVertex

func (h hotHistory) expire(now time.Time) {
	maps.DeleteFunc(h, func(minute int64, _ []*pb.HotVertex) bool { return minute <= now.Unix()/60-MaxMinutes })
}

// recent returns the hot vertices of the given number of minutes, ending with the current one.
func (h hotHistory) recent(now time.Time, minutes int) (hot []*pb.HotVertex) {
	last := now.Unix() / 60
	for minute := last - int64(minutes) + 1; minute <= last; minute++ {
		hot = append(hot, h[minute]...)
	}
	return hot
}

// update stores a newer report from the same node. It keeps the larger of two counts, because a node
// that has restarted no longer reports the time before the restart.
func (h hotHistory) update(report []*pb.HotVertex) {
	byMinute := map[int64][]*pb.HotVertex{}
	for _, v := range report {
		byMinute[v.GetMinute()] = append(byMinute[v.GetMinute()], v)
	}
	for minute, hot := range byMinute { // any order: the minutes are independent
		h[minute] = mergeHot(h[minute], hot, larger, larger)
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

// Saturate converts a count to the type of the fields of a HotVertex.
func Saturate(n uint64) uint32 { return uint32(min(n, math.MaxUint32)) }

// RecordHotVertices adds the accesses since the previous call to the current minute. It takes
// ownership of the messages and sets their Minute fields.
func (r *Recorder) RecordHotVertices(now time.Time, hot []*pb.HotVertex) {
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
func (r *Recorder) HotVertices(now time.Time, minutes int) []*pb.HotVertex {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hot.recent(now, minutes)
}
