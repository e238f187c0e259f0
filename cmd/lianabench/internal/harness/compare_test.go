package harness

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/testenv"
)

// countingServer counts likes. Its calls are fastest with a pool of four.
type countingServer struct {
	target.Server
	delay time.Duration
	pool  int
	likes atomic.Int64
	sizes []int64 // the number of likes at each Prepare
}

type countingSession struct {
	target.Session
	*countingServer
}

func (s *countingServer) Name() string     { return "counting" }
func (s *countingServer) PIDs() []int      { return nil }
func (s *countingServer) PoolSizes() []int { return []int{2, 4, 64} }

func (s *countingServer) SetPoolSize(n int) error {
	s.pool = n
	return nil
}

func (s *countingServer) Prepare(context.Context) error {
	s.sizes = append(s.sizes, s.likes.Load())
	return nil
}

func (s *countingServer) Session(context.Context) (target.Session, error) {
	return countingSession{countingServer: s}, nil
}

func (s countingSession) Close() error { return nil }

func (s countingSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	_, err := s.AddEdges(ctx, []workload.Edge{e})
	return true, err
}

func (s countingSession) AddEdges(_ context.Context, edges []workload.Edge) (int, error) {
	time.Sleep(s.delay * time.Duration(1+max(s.pool-4, 4-s.pool)))
	s.likes.Add(int64(len(edges)))
	return len(edges), nil
}

func TestRoundsStartWithEqualLikesAndTheBestPool(t *testing.T) {
	for _, count := range []int64{0, 1000} {
		clocktest.Run(t, func(t *testing.T) {
			mix, err := workload.NewMix("write", 1, 1000, 1000, workload.IDs{})
			if err != nil {
				t.Fatal(err)
			}
			fast, slow := &countingServer{delay: time.Millisecond}, &countingServer{delay: 5 * time.Millisecond}
			c := &Comparison{Rounds: 3, Equalize: true, Load: measure.Load{Duration: time.Second, Count: count}}
			for _, s := range []*countingServer{slow, fast} {
				c.Entries = append(c.Entries, &Entry{System: &System{Server: s}, Mix: mix, Callers: 8, BatchSize: 3})
			}
			h := &Harness{Config: &Config{}, Progress: newProgress(true)}
			if err := h.Compare(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(fast.sizes, slow.sizes) || fast.pool != 4 || slow.pool != 4 {
				t.Errorf("got sizes %v and %v, pools %d and %d; want equal sizes and pools of 4",
					fast.sizes, slow.sizes, fast.pool, slow.pool)
			}
			if got := slow.likes.Load(); count > 0 && got != 3*3*count {
				t.Errorf("got %d likes in all, want %d", got, 3*3*count)
			}
		})
	}
}

// stallingServer is slow during one trial of its best pool size.
type stallingServer struct {
	countingServer
	trialsBeforeStall int
}

func (s *stallingServer) SetPoolSize(n int) error {
	s.delay = time.Millisecond
	if n == 4 {
		if s.trialsBeforeStall == 0 {
			s.delay = 100 * time.Millisecond
		}
		s.trialsBeforeStall--
	}
	return s.countingServer.SetPoolSize(n)
}

func TestOneStallDoesNotSelectASlowPool(t *testing.T) {
	mix, err := workload.NewMix("write", 1, 1000, 1000, workload.IDs{})
	if err != nil {
		t.Fatal(err)
	}

	for trial := range trials {
		clocktest.Run(t, func(t *testing.T) {
			s := &stallingServer{trialsBeforeStall: trial}
			e := &Entry{System: &System{Server: s}, Mix: mix, Callers: 8}
			c := &Comparison{Rounds: 1, Load: measure.Load{Duration: time.Second}, Entries: []*Entry{e}}
			h := &Harness{Config: &Config{}, Progress: newProgress(true)}
			if err := h.Compare(t.Context(), c); err != nil || s.pool != 4 {
				t.Errorf("stall in trial %d: got a pool of %d and error %v, want a pool of 4", trial, s.pool, err)
			}
		})
	}
}

func TestVerifyDetectsUnknownWrites(t *testing.T) {
	testenv.Program(t, "redis-server")
	mix, err := workload.NewMix("app", 1, 20, 200, workload.IDs{})
	if err != nil {
		t.Fatal(err)
	}
	err = Run(&Config{WorkDir: t.TempDir(), Quiet: true}, "test", io.Discard, func(h *Harness) error {
		ctx := t.Context()
		likes := func(emit func(workload.Edge) error) error { return mix.Graph.Load(mix.IDs, emit) }
		s, err := h.StartLoaded(ctx, "redis", Dataset{Data: target.Data{Likes: likes, Totals: mix.Totals()}}, false)
		if err != nil {
			return err
		}
		e := &Entry{System: s, Mix: mix}
		if e.Pool, err = NewPool(ctx, s, mix, 2, 0, 0); err != nil {
			return err
		}
		if _, err := measure.Run(ctx, measure.Load{Duration: time.Minute, Count: 1000}, e.Pool.Workers); err != nil {
			return err
		}
		if err := e.Verify(ctx); err != nil {
			return err
		}
		unknown := workload.Edge{Src: 999, Dst: mix.Totals()[0].ID}
		if _, err := e.Pool.callers[0].session.AddEdge(ctx, unknown); err != nil {
			return err
		}
		if err := e.Verify(ctx); err == nil || !strings.Contains(err.Error(), "wrong data") {
			t.Errorf("got %v, want an error about wrong data", err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestRunWaitsAfterLargeDeletions(t *testing.T) {
	for size, want := range map[int]time.Duration{1: 0, largeDeletion: deletionPause} {
		clocktest.Run(t, func(t *testing.T) {
			h := &Harness{Dir: t.TempDir()}
			if err := os.WriteFile(filepath.Join(h.Dir, "table"), make([]byte, size), 0o600); err != nil {
				t.Fatal(err)
			}

			start := time.Now()
			if err := h.close(); err != nil || time.Since(start) != want {
				t.Errorf("%d bytes: waited for %v with error %v, want %v", size, time.Since(start), err, want)
			}
		})
	}
}

func TestCloneSharesOnlyTables(t *testing.T) {
	from := t.TempDir()
	names := []string{"000001.sst", "000002.log"}
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(from, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, link := range []bool{false, true} {
		to := filepath.Join(t.TempDir(), "data")
		if err := errors.Join(clone(from, to, link), keepCold(to)()); err != nil {
			t.Fatal(err)
		}
		for i, name := range names {
			a, _ := os.Stat(filepath.Join(from, name))
			b, _ := os.Stat(filepath.Join(to, name))
			text, _ := os.ReadFile(filepath.Join(to, name))
			if string(text) != name || os.SameFile(a, b) != (link && i == 0) {
				t.Errorf("link %v: %s contains %q, shared %v", link, name, text, os.SameFile(a, b))
			}
		}
	}
}
