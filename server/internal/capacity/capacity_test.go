package capacity

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// fill acquires single units until one is rejected. It returns their number and the error.
func fill(s Share) (int64, error) {
	for n := int64(0); ; n++ {
		if err := s.Acquire(1); err != nil {
			return n, err
		}
	}
}

func TestGreedyHoldersLeaveRoom(t *testing.T) {
	type step struct {
		holder Group
		class  Class
		want   int64
	}
	for name, steps := range map[string][]step{
		"applications":        {{"a", Read, 200}, {"b", Read, 22}, {"c", Read, 2}, {"d", Read, 0}, {"e", Operator, 22}},
		"one key for all":     {{"a", Write, 180}, {"a", Read, 20}, {"a", Operator, 38}},
		"a greedy operator":   {{"a", Operator, 171}, {"b", Read, 48}, {"c", Operator, 25}},
		"requests of any key": {{"a", Unshared, 256}},
	} {
		l := NewLimit("streams", "max_streams", 256)
		for i, s := range steps {
			if got, _ := fill(l.Share(s.holder, s.class)); got != s.want {
				t.Errorf("%s: step %d acquired %d, want %d", name, i, got, s.want)
			}
		}
	}
}

func TestRequestOfTheWholeLimitFitsAlone(t *testing.T) {
	s := NewLimit("bytes", "max_bytes", 1000).Share(Group("a"), Write)
	if err := s.Acquire(1001); !errors.Is(err, ErrExhausted) {
		t.Errorf("got %v, want ErrExhausted", err)
	}
	if err := s.Acquire(1000); err != nil {
		t.Error(err)
	}
}

func TestExhaustedLimitNamesItsHolders(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		l := NewLimit("open_streams", "max_streams", 256)
		l.Share(Group("small"), Read).Force(2)
		greedy := l.Share(Group("greedy"), Read)
		n, err := fill(greedy)

		const want = "200 of 256 open streams are in use (see max_streams), 198 by greedy, 2 by small"
		if !errors.Is(err, ErrExhausted) || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}

		time.Sleep(time.Hour)
		if !l.Exhausted() {
			t.Error("the limit is not exhausted while an idle holder has its whole share")
		}

		_ = greedy.Acquire(1)
		greedy.Release(n)
		if !l.Exhausted() {
			t.Error("the limit is not exhausted just after a rejection")
		}

		time.Sleep(exhaustedFor)
		if u := l.Usage(); l.Exhausted() || u.Used != 2 || u.Rejected != 2 || len(u.Holders) != 1 {
			t.Errorf("after the release: exhausted = %v, usage = %#v", l.Exhausted(), u)
		}
	})
}

func TestShortRequestsDoNotWriteTheSharedCount(t *testing.T) {
	l := NewLimit("calls", "max_calls", 8192)
	s := l.Share(Group("a"), Read)

	writes, last := 0, int64(0)
	countWrite := func() {
		if taken := l.taken.Load(); taken != last {
			writes++
			last = taken
		}
	}
	for range 10_000 {
		if err := s.Acquire(1); err != nil {
			t.Fatal(err)
		}
		countWrite()
		s.Release(1)
		countWrite()
	}

	// The first request on each core takes a unit, and so may one whose goroutine moves to another core.
	if writes > 1000 || l.Used() != 0 {
		t.Errorf("got %d writes and %d units in use, want few writes and no units", writes, l.Used())
	}
}

// The model is the pair of rules, applied to exact counts.
func TestSpareUnitsChangeNoDecision(t *testing.T) {
	const size = 64
	l := NewLimit("calls", "max_calls", size)
	rng := rand.New(rand.NewPCG(1, 2))
	classes := []Class{Write, Read, Operator, Unshared}

	var used int64
	held := make([]int64, len(classes))
	for step := range 100_000 {
		i := rng.IntN(len(classes))
		s := l.Share(Group(fmt.Sprint(i)), classes[i])

		if rng.IntN(2) == 0 {
			n := rng.Int64N(held[i] + 1)
			s.Release(n)
			held[i] -= n
			used -= n
			continue
		}

		n := 1 + rng.Int64N(1+rng.Int64N(size))
		want := l.fits(classes[i], used, held[i], n)
		hasRoom := s.HasRoom(n)
		if got := s.Acquire(n) == nil; got != want || hasRoom != want {
			t.Fatalf("step %d: acquired = %v, HasRoom = %v, want %v", step, got, hasRoom, want)
		}
		if want {
			held[i] += n
			used += n
		}
		if l.Used() != used {
			t.Fatalf("step %d: got %d units in use, want %d", step, l.Used(), used)
		}
	}
}

func TestConcurrentRequestsStayWithinTheLimit(t *testing.T) {
	const size = 4
	l := NewLimit("calls", "max_calls", size)
	s := l.Share(Group("a"), Unshared)

	var running atomic.Int64
	var callers sync.WaitGroup
	for range 2 * size {
		callers.Go(func() {
			for range 5000 {
				if s.Acquire(1) != nil {
					continue
				}
				if n := running.Add(1); n > size {
					t.Errorf("%d requests are running, want at most %d", n, size)
				}
				runtime.Gosched()
				running.Add(-1)
				s.Release(1)
			}
		})
	}
	callers.Wait()

	if n, _ := fill(s); n != size {
		t.Errorf("acquired %d units afterward, want %d", n, size)
	}
}

type revoked struct{ Group }

func (revoked) CheckActive() error { return errors.New("revoked") }

func TestRevokedHolderIsForgottenAfterItsRelease(t *testing.T) {
	l := NewLimit("streams", "max_streams", 256)
	old := l.Share(revoked{"old"}, Read)
	old.Force(1)

	l.Share(Group("a"), Read)
	if l.Usage().Holders["old"] != 1 {
		t.Error("a revoked holder was forgotten before its release")
	}

	old.Release(1)
	l.Share(Group("b"), Read)
	if _, ok := l.holdings.Load(revoked{"old"}); ok {
		t.Error("a revoked holder was kept after its release")
	}
}

func BenchmarkAcquire(b *testing.B) {
	l := NewLimit("calls", "max_calls", 8192)
	var holder Holder = new(Group("a"))

	b.ReportAllocs()
	for b.Loop() {
		s := l.Share(holder, Read)
		if err := s.Acquire(1); err != nil {
			b.Fatal(err)
		}
		s.Release(1)
	}
}
