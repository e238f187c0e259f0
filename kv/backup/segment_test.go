package backup

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
	"github.com/lianadb/liana/kv/timeline"
)

func TestGoldenSegment(t *testing.T) {
	want := &Segment{
		SegmentInfo: SegmentInfo{
			ClusterID: "c-d", Parent: "0123456789abcdef", Time: 1_797_487_262_000_001, More: true,
		},
		FeatureLevel: 7, Start: []LogPosition{{0, 4095, 4, ""}},
		End:  []LogPosition{{0, 9, 5, ""}, {10, 4095, 6, timeline.History("").Start(7, 2)}},
		Rows: [][]byte{{1, 2}, {3}},
	}
	content, err := want.encode()
	must(t, err)
	goldentest.Check(t, "segment.v11", content)
	want.ID = segmentID(content)
	goldentest.Check(t, "segment-name.v11", []byte(want.name()+"\n"))
	if got, err := decodeSegment(content); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded segment = %+v, %v; want %+v", got, err, want)
	}
	if got, ok := parseSegmentName(want.name()); !ok || got != want.SegmentInfo {
		t.Errorf("parsed name = %+v, %v; want %+v", got, ok, want.SegmentInfo)
	}
	content[0]++
	if _, err := decodeSegment(content); !errors.Is(err, ErrFormat) {
		t.Errorf("decoding a newer format: got %v, want ErrFormat", err)
	}
}

func FuzzSegment(f *testing.F) {
	content, err := (&Segment{Rows: [][]byte{{1}}}).encode()
	must(f, err)
	f.Add(content)
	f.Fuzz(func(_ *testing.T, content []byte) {
		_, _ = decodeSegment(content)
		_, _ = parseSegmentName(string(content))
	})
}

// archiveFixture is a repository whose cluster has one shard.
type archiveFixture struct {
	*Repository
	t *testing.T
}

func newArchiveFixture(t *testing.T) archiveFixture {
	r, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	t.Cleanup(func() { _ = r.Close() })
	return archiveFixture{r, t}
}

// segment stores the changes with positions in (start, end] through a second, unlocked repository.
func (f archiveFixture) segment(parent SegmentInfo, time int64, start, end uint64) SegmentInfo {
	r, err := OpenDir(f.location, Append)
	must(f.t, err)
	s := &Segment{
		SegmentInfo: SegmentInfo{ClusterID: "c", Parent: parent.ID, Time: time},
		Start:       []LogPosition{{LastSlot: 4095, Position: start}},
		End:         []LogPosition{{LastSlot: 4095, Position: end}},
	}
	must(f.t, errors.Join(r.PutSegment(f.t.Context(), s), r.Close()))
	return s.SegmentInfo
}

func (f archiveFixture) backup(cluster string, at int64, position uint64) *Manifest {
	m := &Manifest{
		Name: NameAt(time.Unix(at, 0)), ClusterID: cluster,
		Shards: []Shard{{LastSlot: 4095, Position: position, Time: at}},
	}
	must(f.t, f.Commit(f.t.Context(), m))
	return m
}

func (f archiveFixture) wantChain(m *Manifest, want ...SegmentInfo) {
	f.t.Helper()
	chains, err := f.Chains(f.t.Context())
	must(f.t, err)
	if got, err := f.ChainAfter(f.t.Context(), chains, m); err != nil || !slices.Equal(got, want) {
		f.t.Errorf("chain after the backup at %d = %v, %v; want %v", m.Time(), got, err, want)
	}
}

func TestChainFromBeforeClockResetIsIgnored(t *testing.T) {
	f := newArchiveFixture(t)
	f.segment(SegmentInfo{}, 9000, 0, 100)
	m := f.backup("c", 20, 150)
	f.wantChain(m)
	f.wantChain(m, f.segment(SegmentInfo{}, 30, 101, 200))
}

func TestChainsFollowForksAndStopAtGaps(t *testing.T) {
	f := newArchiveFixture(t)
	early, m := f.backup("c", 5, 50), f.backup("c", 25, 250)
	f.wantChain(m)
	a := f.segment(SegmentInfo{}, 10, 60, 100)
	b := f.segment(a, 20, 100, 260) // It has changes after its time, and after the backup.
	f.wantChain(m)
	c := f.segment(b, 30, 260, 300)
	f.wantChain(m, b, c)
	f.wantChain(early)
	f.wantChain(f.backup("other", 26, 250))

	fork := f.segment(a, 40, 100, 400)
	f.wantChain(m, fork)
	d := f.segment(c, 50, 300, 500)
	e := f.segment(d, 60, 500, 600)
	afterGap := f.segment(SegmentInfo{}, 80, 700, 800)
	f.wantChain(m, b, c, d, e)
	f.wantChain(f.backup("c", 75, 750), afterGap)

	must(t, os.Remove(filepath.Join(f.location, d.name())))
	f.wantChain(m, fork)
	renamed := fork
	renamed.Time += 100
	must(t, os.Rename(filepath.Join(f.location, fork.name()), filepath.Join(f.location, renamed.name())))
	f.wantChain(m, b, c)
	if _, err := f.ReadSegment(t.Context(), renamed); !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("reading a renamed segment: got %v, want ErrCorruption", err)
	}
}

func TestUnfinishedRoundIsNotRecoverable(t *testing.T) {
	c := Chain{{Time: 10}, {Time: 20, More: true}, {Time: 30}, {Time: 40, More: true}}
	if c.End() != 30 || len(c.Until(10)) != 1 || len(c.Until(11)) != 3 || c.Until(31) != nil {
		t.Errorf("End = %d, Until = %v, %v, %v", c.End(), c.Until(10), c.Until(11), c.Until(31))
	}
}

func TestPruneKeepsRecoverableRanges(t *testing.T) {
	f := newArchiveFixture(t)
	wantPruned := func(want int, removeClusters ...string) {
		t.Helper()
		if p, err := f.Prune(t.Context(), 1, removeClusters...); err != nil || p.Segments != want {
			t.Fatalf("Prune = %+v, %v; want %d removed segments", p, err, want)
		}
	}
	beforeGap := f.segment(SegmentInfo{}, 4, 0, 40)
	a := f.segment(SegmentInfo{}, 10, 60, 100)
	b := f.segment(a, 20, 100, 260)
	c := f.segment(b, 30, 260, 300)
	unrelated := filepath.Join(f.location, ChangesDir, "c", "notes.txt")
	must(t, os.WriteFile(unrelated, nil, 0o600))
	must(t, os.WriteFile(filepath.Join(f.location, a.name()+".123"+partSuffix), nil, 0o600))
	old := f.backup("c", 3, 30)
	wantPruned(0)
	f.wantChain(old, beforeGap)

	m := f.backup("c", 25, 250)
	wantPruned(3)
	f.wantChain(m, b, c)

	m = f.backup("c", 35, 350) // The archiver is behind, and must be able to continue.
	wantPruned(1)
	d := f.segment(c, 40, 300, 400)
	f.wantChain(m, d)

	f.backup("other", 50, 1)
	wantPruned(2, "c")
	if _, err := os.Stat(unrelated); err != nil {
		t.Error(err)
	}
}
