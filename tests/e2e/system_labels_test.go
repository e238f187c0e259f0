package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// modelLabels are the labels that clients use, in byte order. Some are prefixes of others or need escaping.
var modelLabels = [...]string{
	"1", "2", "3", "a", "a b", "a&b=%2F", `a,"b"`, "ab", "b", "c", "d", "e", "f", "fire", "g", "h",
	strings.Repeat("x", 64), "é", "点赞", "👍",
}

// labelSet has one bit for each element of modelLabels.
type labelSet uint32

const (
	// ratingLabels are the allowed labels of the type that resolves conflicts by time.
	ratingLabels labelSet = 0b111
	// invalidLabels stands for labels that are unknown, repeated or out of order.
	invalidLabels    labelSet = 1 << 31
	maxLabelsPerEdge          = 16
)

func labelSetOf(labels ...string) (set labelSet) {
	for _, label := range labels {
		i := slices.Index(modelLabels[:], label)
		if i < 0 || set>>i != 0 {
			return invalidLabels
		}
		set |= 1 << i
	}
	return set
}

func (s labelSet) len() int { return bits.OnesCount32(uint32(s)) }

func (s labelSet) list() (labels []string) {
	for i, label := range modelLabels {
		if s&(1<<i) != 0 {
			labels = append(labels, label)
		}
	}
	return labels
}

// first returns the first label in byte order, or "" if the set is empty.
func (s labelSet) first() string { return strings.Join((s & -s).list(), "") }

// drawLabel returns one label of an edge type. It prefers a few, so that writes and reads meet.
func (c *systemClient) drawLabel(t modelEdgeType) labelSet {
	if t.byTime {
		return 1 << c.rng.Intn(ratingLabels.len())
	}
	return 1 << drawFrom(c.rng, 3, 4, len(modelLabels)-1, c.rng.Intn(len(modelLabels)))
}

// drawLabels returns the labels of a mutation. Some sets are so large that two of them exceed the limit.
func (c *systemClient) drawLabels(t modelEdgeType, op pb.MutationOp) (set labelSet) {
	switch isDelete := op == pb.MutationOp_DELETE; {
	case t.byTime && !isDelete:
		return c.drawLabel(t)
	case t.labels == "" || t.byTime || c.rng.Intn(3) == 0:
		return 0
	case t.labels == "one" || op == mutationToggle:
		return c.drawLabel(t)
	}
	for n := drawFrom(c.rng, 1, 1, 2, maxLabelsPerEdge-1, maxLabelsPerEdge); set.len() < n; {
		set |= c.drawLabel(t)
	}
	return set
}

// drawLabeledList returns a random list. If its type has labels, the list may be restricted to one.
func (c *systemClient) drawLabeledList() modelList {
	l := c.drawList()
	if l.kind.labels != "" && c.rng.Intn(3) > 0 {
		l.label = c.drawLabel(l.kind)
	}
	return l
}

// allowsWindow reports whether a read of l may select a period.
func (l modelList) allowsWindow() bool { return l.label == 0 || l.kind.labels != "many" }

// checkTopLabels compares the most used labels of a list, and the remainder, with the model.
func (v modelView) checkTopLabels(l modelList, w *pb.Window, limit uint32, got *pb.LabelCounts) (err error) {
	least, most := map[string]uint64{}, map[string]uint64{}
	for _, peer := range v.vertices(v.schema.neighborTypes(l)...) {
		must, may := ^labelSet(0), labelSet(0)
		for _, value := range v.edgeValues(l, peer, w) {
			must, may = must&value.labels, may|value.labels
		}
		for _, label := range may.list() {
			most[label]++
		}
		for _, label := range must.list() {
			least[label]++
		}
	}
	precedes := func(a, b *pb.LabelCount) bool {
		return cmp.Or(cmp.Compare(b.Count, a.Count), strings.Compare(a.Label, b.Label)) < 0
	}
	top := got.GetTop()
	for i, entry := range top {
		if entry.Count < max(1, least[entry.Label]) || entry.Count > most[entry.Label] {
			err = errors.Join(err,
				fmt.Errorf("want %d to %d of %q", least[entry.Label], most[entry.Label], entry.Label))
		}
		outOfOrder := i > 0 && !precedes(top[i-1], entry)
		if i >= int(limit) || outOfOrder {
			err = errors.Join(err, fmt.Errorf("%q is out of order or beyond the limit", entry.Label))
		}
		delete(least, entry.Label)
		delete(most, entry.Label)
	}
	var leastOther, mostOther uint64
	for label, n := range most {
		omitted := &pb.LabelCount{Label: label, Count: least[label]}
		if omitted.Count > 0 && (len(top) < int(limit) || precedes(omitted, top[len(top)-1])) {
			err = errors.Join(err, fmt.Errorf("{%v} is missing", omitted))
		}
		leastOther, mostOther = leastOther+omitted.Count, mostOther+n
	}
	if got.GetOther() < leastOther || got.GetOther() > mostOther {
		err = errors.Join(err, fmt.Errorf("want a remainder of %d to %d", leastOther, mostOther))
	}
	if err != nil {
		return fmt.Errorf("the top %d labels of %v are {%v}: %w", limit, l, got, err)
	}
	return nil
}

// checkNewestNeighbors compares the first neighbors of a list with the model. It allows any order of equal times.
func (v modelView) checkNewestNeighbors(l modelList, limit uint32, got *pb.Neighbors) error {
	var peers []vertexName
	latest := int64(math.MaxInt64) // the latest time that the next neighbor can have
	for _, ref := range got.GetVertices() {
		peers = append(peers, vertexOf(ref))
		var next int64
		for _, value := range v.edgeValues(l, vertexOf(ref), nil) {
			if value.time <= latest {
				next = max(next, value.time)
			}
		}
		if latest = next; latest == 0 || len(peers) > int(limit) {
			return fmt.Errorf("the newest %d of %v: the last of %v is unexpected or out of order", limit, l, peers)
		}
	}
	want := v.peers(l, nil)
	if len(peers) == int(limit) {
		want.must = v.peers(l, &pb.Window{Since: proto.Int64(latest + 1), Until: proto.Int64(math.MaxInt64)}).must
	}
	return want.check(fmt.Sprintf("the newest %d of %v", limit, l), peers)
}
