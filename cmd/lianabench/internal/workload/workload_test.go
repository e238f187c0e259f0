package workload

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func mustIDs(t *testing.T, s string) IDs {
	t.Helper()
	ids, err := ParseIDs(s)
	if err != nil {
		t.Fatal(err)
	}
	return ids
}

func TestZipfFrequencies(t *testing.T) {
	for _, shape := range []float64{0.741, 0.9, 0.99, 1, 1.2} {
		const n, draws = 1000, 400_000
		rng := rand.New(rand.NewPCG(1, 2))
		z := NewZipf(n, shape)
		got := make([]float64, n)
		for range draws {
			got[z.Draw(rng)]++
		}
		h := 0.0
		for r := 1; r <= n; r++ {
			h += math.Pow(float64(r), -shape)
		}
		chi := 0.0
		for r := range n {
			want := draws * math.Pow(float64(r+1), -shape) / h
			chi += (got[r] - want) * (got[r] - want) / want
		}
		// The chi-square distribution with 999 degrees of freedom has mean 999 and standard deviation 45.
		if chi > 999+5*45 {
			t.Errorf("shape %v: chi-square %.0f over %d ranks", shape, chi, n)
		}
	}
}

func TestZipfOfOneRank(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	if got := NewZipf(1, 0.99).Draw(rng); got != 0 {
		t.Fatalf("Draw = %d, want 0", got)
	}
}

func TestLinearCDF(t *testing.T) {
	c := LinearCDF(linkBenchOutDegree())
	if got := c.Quantile(0.9991872365); math.Abs(got-400) > 1e-6 {
		t.Errorf("quantile of a point = %v, want 400", got)
	}
	if got := c.Quantile((0.9991872365 + 0.9992835435) / 2); math.Abs(got-456) > 1e-3 {
		t.Errorf("quantile between two points = %v, want 456", got)
	}
	rng := rand.New(rand.NewPCG(3, 4))
	const draws = 2_000_000
	zero, one, big := 0, 0, 0
	for range draws {
		switch d := c.Draw(rng); {
		case d == 0:
			zero++
		case d == 1:
			one++
		case d > 1000:
			big++
		}
	}
	checkNear(t, "share of empty lists", float64(zero)/draws, 0.4533, 0.002)
	checkNear(t, "share of lists of one", float64(one)/draws, 0.3213, 0.002)
	checkNear(t, "share of lists over 1000", float64(big)/draws, 0.000493, 0.0001)
}

func TestGeometricCDFOfFeedBatches(t *testing.T) {
	c := GeometricCDF(feedBatch())
	for _, p := range []struct{ q, want float64 }{{0, 1}, {0.5, 4}, {0.9, 49}, {0.99, 241}, {1, 500}, {0.25, 2}} {
		checkNear(t, "quantile", c.Quantile(p.q), p.want, 1e-9)
	}
	rng := rand.New(rand.NewPCG(3, 4))
	for range 10_000 {
		if d := c.Draw(rng); d < 1 || d > 500 {
			t.Fatalf("batch size = %d, want 1 to 500", d)
		}
	}
}

func TestIDsAreOneToOne(t *testing.T) {
	for _, kind := range []string{"dense", "scattered"} {
		for _, n := range []int{1, 2, 3, 10, 97, 1000, 1 << 16} {
			space := mustIDs(t, kind).Space(n)
			seen := map[uint64]bool{}
			for r := range n + 10 {
				id := space.ID(r)
				if id == 0 || id >= 1<<62 || seen[id] {
					t.Fatalf("%s, n %d: rank %d has id %d (seen before: %v)", kind, n, r, id, seen[id])
				}
				outOfSequence := r >= n && id != uint64(r)+1
				if kind == "dense" && (outOfSequence || id > uint64(n)+10) {
					t.Fatalf("dense, n %d: rank %d has id %d", n, r, id)
				}
				seen[id] = true
			}
		}
	}
}

func TestParseIDsRejectsUnknownKind(t *testing.T) {
	if _, err := ParseIDs("sparse"); err == nil {
		t.Fatal("accepted")
	}
}

func TestStreamsAreDeterministic(t *testing.T) {
	for _, name := range Names() {
		m, err := NewMix(name, 7, 500, 2000, mustIDs(t, "scattered"))
		if err != nil {
			t.Fatal(err)
		}
		base := hashStream(m.Stream(3, 8, 0))
		if hashStream(m.Stream(3, 8, 0)) != base {
			t.Errorf("%s: the same caller got a different stream", name)
		}
		again, _ := NewMix(name, 7, 500, 2000, mustIDs(t, "scattered"))
		if hashStream(again.Stream(3, 8, 0)) != base {
			t.Errorf("%s: the same seed produced a different stream", name)
		}
		other, _ := NewMix(name, 8, 500, 2000, mustIDs(t, "scattered"))
		if name != "hot" && hashStream(other.Stream(3, 8, 0)) == base {
			t.Errorf("%s: a different seed produced the same stream", name)
		}
		if hashStream(m.Stream(4, 8, 0)) == base || hashStream(m.Stream(3, 8, 1)) == base {
			t.Errorf("%s: a different caller or salt produced the same stream", name)
		}
	}
}

// hashStream hashes the next 2,000 operations.
func hashStream(s *Stream) uint64 {
	h := uint64(14695981039346656037)
	mixIn := func(x uint64) { h = (h ^ x) * 1099511628211 }
	var op Op
	for range 2000 {
		s.Next(&op)
		mixIn(uint64(op.Kind))
		mixIn(op.Edge.Src)
		mixIn(op.Edge.Dst)
		mixIn(op.Vertex)
		mixIn(uint64(op.Skip))
		for _, id := range op.IDs {
			mixIn(id)
		}
	}
	return h
}

func TestSharesOfMixes(t *testing.T) {
	for name, shares := range map[string][]share{"app": appShares(), "example": exampleShares(), "feed": feedShares()} {
		m, err := NewMix(name, 1, 300, 2000, mustIDs(t, "dense"))
		if err != nil {
			t.Fatal(err)
		}
		const draws = 100_000
		var got [NumKinds]float64
		var op Op
		s := m.Stream(0, 1, 0)
		for range draws {
			s.Next(&op)
			got[op.Kind] += 100.0 / draws
		}
		for _, sh := range shares {
			checkNear(t, name+" "+sh.kind.String(), got[sh.kind], sh.percent, 0.6)
		}
	}
}

func TestHasMixFindsHalfOfEdges(t *testing.T) {
	m, err := NewMix("has", 1, 200, 100_000, mustIDs(t, "scattered"))
	if err != nil {
		t.Fatal(err)
	}
	stored := map[Edge]bool{}
	err = m.Graph.Load(m.IDs, func(e Edge) error { stored[Edge{Src: e.Src, Dst: e.Dst}] = true; return nil })
	if err != nil {
		t.Fatal(err)
	}
	if len(stored) != 200*hasDegree || m.Graph.Edges() != len(stored) {
		t.Fatalf("loaded %d distinct edges, want %d", len(stored), m.Graph.Edges())
	}
	total, found := 0, 0
	var op Op
	s := m.Stream(0, 1, 0)
	for range 500 {
		s.Next(&op)
		if op.Kind != Has || len(op.IDs) != hasBatch || op.Units() != hasBatch {
			t.Fatalf("got operation %v with %d IDs, want has with 100", op.Kind, len(op.IDs))
		}
		for _, id := range op.IDs {
			total++
			if stored[Edge{Src: op.Vertex, Dst: id}] {
				found++
			}
		}
	}
	checkNear(t, "share that exists", float64(found)/float64(total), 0.5, 0.01)
}

func TestShareOfWritesToExistingEdges(t *testing.T) {
	m, err := NewMix("feed", 1, 3000, 100_000, mustIDs(t, "dense"))
	if err != nil {
		t.Fatal(err)
	}
	stored := map[Edge]bool{}
	_ = m.Graph.Load(m.IDs, func(e Edge) error { stored[Edge{Src: e.Src, Dst: e.Dst}] = true; return nil })
	var all, found [NumKinds]float64
	var op Op
	s := m.Stream(0, 1, 0)
	for range 400_000 {
		s.Next(&op)
		all[op.Kind]++
		if stored[op.Edge] {
			found[op.Kind]++
		}
	}
	for kind, want := range map[Kind]float64{Add: addExists, Delete: deleteExists} {
		// A random pair occasionally exists by chance.
		checkNear(t, kind.String(), found[kind]/all[kind], want, 0.03)
	}
}

func TestHotMixUsesOneNoteAndDistinctUsers(t *testing.T) {
	m, err := NewMix("hot", 1, 100, 100, mustIDs(t, "dense"))
	if err != nil {
		t.Fatal(err)
	}
	users, notes := map[uint64]bool{}, map[uint64]bool{}
	for caller := range 4 {
		for salt := range uint64(2) {
			s := m.Stream(caller, 4, salt)
			var op Op
			for range 500 {
				s.Next(&op)
				if users[op.Edge.Src] {
					t.Fatalf("user %d appears twice", op.Edge.Src)
				}
				users[op.Edge.Src], notes[op.Edge.Dst] = true, true
			}
		}
	}
	if len(notes) != 1 {
		t.Fatalf("got %d notes, want 1", len(notes))
	}
}

func TestNewMixRejectsInvalidArguments(t *testing.T) {
	for _, c := range []struct {
		name         string
		users, notes int
	}{{"write", 0, 10}, {"write", 10, 1}, {"wrong", 10, 10}} {
		if _, err := NewMix(c.name, 1, c.users, c.notes, IDs{}); err == nil {
			t.Errorf("%+v accepted", c)
		}
	}
}

func TestClockIncreasesOverOneYear(t *testing.T) {
	const n = 10_000
	c := NewClock(n)
	first, last := int64(0), int64(0)
	odd := 0
	for i := range n {
		now := c.Next()
		if now <= last {
			t.Fatalf("time = %d, want more than %d", now, last)
		}
		if i == 0 {
			first = now
		}
		odd += int(now & 1)
		last = now
	}
	if last > yearEnd || last-first < 360*86400*1_000_000 {
		t.Fatalf("times range from %d to %d, want the year before yearEnd", first, last)
	}
	checkNear(t, "odd times", float64(odd)/n, 0.5, 0.05)
}

func checkNear(t *testing.T, label string, got, want, tolerance float64) {
	t.Helper()
	if math.Abs(got-want) > tolerance {
		t.Errorf("%s = %v, want %v within %v", label, got, want, tolerance)
	}
}

func TestSweepReadsAllUsersAndNotes(t *testing.T) {
	for _, size := range [][2]int{{7, 1010}, {500, 130}} {
		m, err := NewMix("app", 1, size[0], size[1], mustIDs(t, "scattered"))
		if err != nil {
			t.Fatal(err)
		}
		sweep, calls := m.Sweep()
		streams := []*Stream{sweep.Stream(0, 2, 0), sweep.Stream(1, 2, 0)}
		users, notes := map[uint64]bool{}, m.InitialNotes()
		for i := range calls {
			var op Op
			streams[i%2].Next(&op)
			users[op.Vertex] = true
			for _, id := range op.IDs {
				delete(notes, id)
			}
		}
		if len(users) != m.Users || len(notes) > 0 {
			t.Errorf("%v: read %d users and missed %d notes", size, len(users), len(notes))
		}
	}
}

func TestStreamLikesEqualsTheGraph(t *testing.T) {
	m, err := NewMix("app", 1, 50, 200, IDs{})
	if err != nil {
		t.Fatal(err)
	}
	var got, want []Edge
	collect := func(edges *[]Edge) func(Edge) error {
		return func(e Edge) error {
			*edges = append(*edges, e)
			return nil
		}
	}
	_ = m.Graph.Load(m.IDs, collect(&want))
	_ = m.StreamLikes(make([]uint32, m.Notes))(collect(&got))
	if !slices.Equal(got, want) {
		t.Errorf("the %d streamed likes differ from the %d of the graph", len(got), len(want))
	}
}
