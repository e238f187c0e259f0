package backup

import (
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

var recoveredEpoch = epoch.Epoch{Number: 1, ID: 0xab}

func TestGoldenSegmentWithEpoch(t *testing.T) {
	s := &Segment{SegmentInfo: SegmentInfo{ClusterID: "c", Epoch: recoveredEpoch, Time: 1, More: true}}
	content, err := s.encode()
	must(t, err)
	s.ID = segmentID(content)

	goldentest.Check(t, "segment-epoch.v11", content)
	goldentest.Check(t, "segment-epoch-name.v11", []byte(s.name()+"\n"))
	if got, ok := parseSegmentName(s.name()); !ok || got != s.SegmentInfo {
		t.Errorf("parsed name = %+v, %v; want %+v", got, ok, s.SegmentInfo)
	}
}

func TestEarlierEpochCannotReplaceTheRecoveredData(t *testing.T) {
	f := newArchiveFixture(t)
	commit := func(cluster string, e epoch.Epoch, at int64) (*Manifest, error) {
		m := &Manifest{
			Name:      NameAt(time.Unix(at, 0)),
			ClusterID: cluster,
			Epoch:     e,
			Shards:    []Shard{{LastSlot: 4095, Position: 100, Time: at}},
		}
		return m, f.Commit(t.Context(), m)
	}
	before := f.backup("c", 10, 100)
	recovered, err := commit("c", recoveredEpoch, 20)
	must(t, err)
	if _, err := commit("c", epoch.Epoch{}, 30); !errors.Is(err, ErrSuperseded) {
		t.Errorf("a backup of the earlier epoch returned %v, want ErrSuperseded", err)
	}
	_, err = commit("other", epoch.Epoch{}, 31)
	must(t, err)

	// The old side goes on for longer, with the same positions.
	stray := f.segment(SegmentInfo{}, 90, 100, 300)
	s := &Segment{
		SegmentInfo: SegmentInfo{ClusterID: "c", Epoch: recoveredEpoch, Time: 40},
		Start:       []LogPosition{{LastSlot: 4095, Position: 100}},
		End:         []LogPosition{{LastSlot: 4095, Position: 200}},
	}
	must(t, f.PutSegment(t.Context(), s))
	f.wantChain(recovered, s.SegmentInfo)
	f.wantChain(before, stray)
	if chains, err := f.Chains(t.Context()); err != nil || chains["c"][0].Last() != s.SegmentInfo {
		t.Errorf("the chains are %v, %v; want that of the later epoch first", chains, err)
	}

	// A segment alone also reveals the later epoch.
	must(t, f.storage.Remove(t.Context(), recovered.Name))
	if err := f.CheckEpoch(t.Context(), "c", epoch.Epoch{}); !errors.Is(err, ErrSuperseded) {
		t.Errorf("CheckEpoch returned %v, want ErrSuperseded", err)
	}
}
