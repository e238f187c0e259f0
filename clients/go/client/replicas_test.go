package client

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

const quarter = (lastSlot + 1) / 4

// userIn returns a user whose slot is in the given quarter of all slots.
func userIn(shard uint32) *pb.Vertex {
	for i := uint64(0); ; i++ {
		if id := pb.FormatID(i); (slotHash{seed: 7}).slot(id)/quarter == shard {
			return &pb.Vertex{Type: "user", Id: id}
		}
	}
}

// announce makes each of the nodes announce the given quarters of all slots.
func (s *nodeSet) announce(letters string, shards ...uint32) {
	a := &pb.Announcement{VertexTypes: []*pb.VertexTypeHash{{Name: "user", Seed: 7}}}
	for _, shard := range shards {
		a.Slots = append(a.Slots, &pb.SlotRange{First: shard * quarter, Last: (shard+1)*quarter - 1})
	}
	for addr := range strings.SplitSeq(letters, "") {
		s.setAnnouncement(s.find(addr), a)
	}
}

// newDividedSet returns six nodes. Shard 0 is on a, b and c, shard 1 is on d, e and f, and the others are nowhere.
func newDividedSet() *nodeSet {
	s := newNodeSet("abcdef")
	s.announce("abc", 0)
	s.announce("def", 1)
	return s
}

// wantPicks checks which nodes many calls of pick return.
func wantPicks(t *testing.T, what, letters string, pick func() *node) {
	t.Helper()
	used := map[string]bool{}
	for range 20 * streakCalls {
		used[pick().addr] = true
	}
	if got := strings.Join(slices.Sorted(maps.Keys(used)), ""); got != letters {
		t.Errorf("%s: got the nodes %s, want %s", what, got, letters)
	}
}

func (s *nodeSet) reader(owner *pb.Vertex, except *node, now time.Time) func() *node {
	return func() *node {
		n, _ := s.pickRead(owner, except, now)
		return n
	}
}

func TestReadsGoToReplicas(t *testing.T) {
	s, now := newDividedSet(), time.Now()
	wantPicks(t, "shard 0", "abc", s.reader(userIn(0), nil, now))
	wantPicks(t, "shard 1", "def", s.reader(userIn(1), nil, now))
	wantPicks(t, "a slot that no node announces", "abcdef", s.reader(userIn(2), nil, now))
	wantPicks(t, "an unknown type", "abcdef", s.reader(&pb.Vertex{Type: "note", Id: userIn(0).Id}, nil, now))
	wantPicks(t, "no vertex", "abcdef", s.reader(nil, nil, now))
}

func TestHedgesRetriesAndAvoidanceStayWithinReplicas(t *testing.T) {
	s, now, user := newDividedSet(), time.Now(), userIn(0)
	wantPicks(t, "retries", "bc", s.reader(user, s.find("a"), now))
	hedge := func() *node { return s.pickHedge(user, s.find("a"), &hedgeBudget{}, now) }
	wantPicks(t, "hedges", "bc", hedge)

	slow, _ := s.pickRead(user, nil, now)
	s.avoid(slow, now)
	wantPicks(t, "one slow replica", strings.Replace("abc", slow.addr, "", 1), s.reader(user, nil, now))

	for _, addr := range []string{"a", "b", "c"} {
		s.avoid(s.find(addr), now)
	}
	wantPicks(t, "three slow replicas", "abc", s.reader(user, nil, now))
	wantPicks(t, "hedges among slow replicas", "bc", hedge)
}

func TestReadsLeaveReplicasThatCannotAnswer(t *testing.T) {
	s, now, user := newDividedSet(), time.Now(), userIn(0)
	s.setReady([]string{"a", "d", "e", "f"})
	wantPicks(t, "one ready replica", "a", s.reader(user, nil, now))
	wantPicks(t, "retries after it has failed", "def", s.reader(user, s.find("a"), now))

	s.setReady([]string{"d", "e", "f"})
	wantPicks(t, "no ready replica", "def", s.reader(user, nil, now))
}

func TestReadsFollowAnnouncements(t *testing.T) {
	s, now, user := newNodeSet("abcd"), time.Now(), userIn(0)
	s.announce("a", 0)
	s.announce("bc", 1)
	wantPicks(t, "d has not announced", "ad", s.reader(user, nil, now))

	s.announce("d")
	wantPicks(t, "d has no slots", "a", s.reader(user, nil, now))

	s.announce("a", 1)
	s.announce("bd", 0, 1)
	wantPicks(t, "after moves", "bd", s.reader(user, nil, now))

	invalid := &pb.Announcement{Slots: []*pb.SlotRange{{First: 9, Last: 1}, {First: 1 << 20, Last: 1 << 31}}}
	s.setAnnouncement(s.find("b"), invalid)
	wantPicks(t, "after an invalid announcement", "d", s.reader(user, nil, now))
}

func TestOnlyReadsOfOneVertexHaveAnOwner(t *testing.T) {
	v, other := userIn(0), userIn(1)
	for _, req := range []any{
		&pb.GetVerticesRequest{Viewer: v}, &pb.ListEdgesRequest{Vertex: v},
		&pb.HasEdgeRequest{Src: v, Dst: other}, &pb.GetEdgeRequest{Src: v, Dst: other},
	} {
		if got := listOwner(req); got != v {
			t.Errorf("%T: got %v, want %v", req, got, v)
		}
	}
	for _, req := range []any{&pb.GetVerticesRequest{}, &pb.CountEdgesRequest{Vertex: v}} {
		if got := listOwner(req); got != nil {
			t.Errorf("%T: got %v, want nil", req, got)
		}
	}
}

func TestFullCopiesNeedNoSlots(t *testing.T) {
	s := newNodeSet("abc")
	for _, n := range s.ready.nodes {
		s.setAnnouncement(n, &pb.Announcement{Slots: []*pb.SlotRange{{Last: lastSlot}}})
		if s.replicas != nil {
			t.Fatal("the client divides nodes that serve all slots")
		}
	}
}

func TestOverlappingGroupsKeepStreaksAndShareTheLoad(t *testing.T) {
	s, now := newNodeSet("abcdef"), time.Now()
	for i, shards := range [][]uint32{{0, 1}, {0, 2}, {0, 3}, {1, 2}, {1, 3}, {2, 3}} {
		s.announce("abcdef"[i:i+1], shards...)
	}

	const total = 96000
	users := []*pb.Vertex{userIn(0), userIn(1), userIn(2), userIn(3)}
	reads, changes := map[*node]int{}, 0
	var last [4]*node
	for i := range total {
		n, _ := s.pickRead(users[i%4], nil, now)
		reads[n]++
		if n != last[i%4] {
			changes++
		}
		last[i%4] = n
	}

	if changes > total/streakCalls {
		t.Errorf("got %d changes of node in %d reads", changes, total)
	}
	for _, n := range s.ready.nodes {
		if reads[n] > total/6*11/10 {
			t.Errorf("node %s got %d of %d reads", n.addr, reads[n], total)
		}
	}
}
