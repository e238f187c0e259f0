package memory

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestSizeText(t *testing.T) {
	for text, want := range map[string]Size{
		"auto": Auto, "1GiB": 1 << 30, "1.5GB": 15e8, "512Mi": 512 << 20, "1000001": 1000001,
	} {
		var got, again Size
		if err := got.UnmarshalText([]byte(text)); err != nil || got != want {
			t.Errorf("%q = %d, %v; want %d", text, got, err, want)
		}
		if err := again.UnmarshalText([]byte(got.String())); err != nil || again != want {
			t.Errorf("%q = %d, %v; want %d", got, again, err, want)
		}
	}
	for _, text := range []string{"", "0", "-1GiB", "50%", "9EiB"} {
		if new(Size).UnmarshalText([]byte(text)) == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestAutoSizeUsesLowestLimit(t *testing.T) {
	unknown := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	machine := memlimit.Limit(16 << 30)
	for want, limits := range map[Size][]memlimit.Provider{
		8 << 30: {machine, unknown},
		2 << 30: {machine, memlimit.Limit(4 << 30)},
		Min:     {machine, memlimit.Limit(300 << 20)},
		1 << 30: {unknown, unknown},
	} {
		if got := autoSize(limits...); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestBudgetLeavesRoomForGarbage(t *testing.T) {
	for total := Min; total <= Max; total *= 2 {
		for _, percent := range []int{0, MaxReadCachePercent} {
			b := NewBudget(Settings{Total: total, ReadCachePercent: percent, RaftLogBytes: 256 << 20})
			heap := b.WriteBuffer + b.PageCache + b.LogFollower
			all := heap + b.State.bytes() + b.Log.bytes()
			smallest := min(b.PageCache, b.State.BlockCache, b.State.Memtable, b.Log.Memtable)
			if all > int64(total)*6/10 || all < int64(total)*4/10 || heap > b.GoLimit*2/3 ||
				b.GoLimit >= int64(total) || smallest < 512<<10 {
				t.Errorf("unbalanced budget with a read cache of %d%%: %+v", percent, b)
			}
		}
	}
}

func TestGCPercentFollowsHeapSize(t *testing.T) {
	defer Budget{GoLimit: 1 << 30, MinHeapGrowth: 32 << 20}.TuneGC()()
	waitForPercent := func(low, high uint64) {
		t.Helper()
		sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		for start := time.Now(); time.Since(start) < 20*time.Second; runtime.GC() {
			metrics.Read(sample)
			if sample[0].Value.Uint64() >= low && sample[0].Value.Uint64() <= high {
				return
			}
		}
		t.Fatalf("the GC percentage is %d, want %d to %d", sample[0].Value.Uint64(), low, high)
	}
	waitForPercent(200, 800)
	large := make([]byte, 64<<20)
	waitForPercent(100, 100)
	runtime.KeepAlive(large)
	waitForPercent(200, 800)
}
