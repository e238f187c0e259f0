package spring

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv/clustertest"
)

// These are the phases of the test, in order.
const (
	beforeLoss int32 = iota
	duringLoss       // The primary region may or may not still answer.
	afterLoss
	afterPromotion
)

// An outcome is what the model knows about a like.
type outcome int

const (
	durable   outcome = iota // It must exist.
	atRisk                   // It was acknowledged by the region that is lost later.
	undecided                // Its request failed.
)

// A fan likes one new note after another in a single session. All of its likes are thus in one shard's log.
type fan struct {
	*user
	firstNote int
	phase     *atomic.Int32

	mu    sync.Mutex
	likes []outcome // by note, from firstNote on
}

// likeNext returns an error if the like or the page after it fails at a time when it must succeed.
func (f *fan) likeNext() error {
	note := f.firstNote + f.count()
	began := f.phase.Load()
	likeErr := f.expect("PUT", fmt.Sprintf("/notes/%d/like", note), `{"changed": true, "likes": 1}`)
	pageErr := f.expect("GET", fmt.Sprint("/feed?notes=", note), `[{"liked": true, "likes": 1}]`)

	result := atRisk
	switch {
	case likeErr != nil:
		result = undecided
	case began >= afterLoss:
		result = durable
	}
	f.mu.Lock()
	f.likes = append(f.likes, result)
	f.mu.Unlock()

	if began == afterPromotion || f.phase.Load() == beforeLoss {
		return errors.Join(likeErr, pageErr)
	}
	return nil
}

func (f *fan) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.likes)
}

// markDurable records that the promotion must keep all likes so far.
func (f *fan) markDurable() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.likes {
		f.likes[i] = durable
	}
}

// verify compares the fan's notes with the model. Of the likes at risk, only the last ones may be missing.
func (f *fan) verify() error {
	f.mu.Lock()
	likes := slices.Clone(f.likes)
	f.mu.Unlock()

	lost := false
	for i, want := range likes {
		note := f.firstNote + i
		var page [1]struct {
			Liked bool
			Likes int
		}
		if err := f.get(fmt.Sprint("/feed?notes=", note), &page); err != nil {
			return err
		}

		got := page[0]
		switch {
		case got.Likes > 1 || got.Liked != (got.Likes == 1):
			return fmt.Errorf("note %d: the two directions differ: %+v", note, got)
		case want == durable && !got.Liked:
			return fmt.Errorf("note %d: the like is lost", note)
		case want == atRisk && got.Liked && lost:
			return fmt.Errorf("note %d: the like exists, but an earlier one is lost", note)
		case want == atRisk && !got.Liked:
			lost = true
		}
	}
	return nil
}

// TestSpringServiceInTwoRegions runs one process of the service in the region east. That region starts as the
// primary one, becomes the standby in a switch, and is promoted after west has fallen silent.
func TestSpringServiceInTwoRegions(t *testing.T) {
	requireExample(t)

	args := []string{"--schema", exampleDir + "/liana-schema.yaml", "--shards", "2"}
	cluster := clustertest.StartRegions(t, args, "east", "west")
	east, west := cluster.Nodes[0], cluster.Nodes[1]

	s := startService(t, "-jar", built(t, "likes.jar"),
		"--liana.addresses="+east.Addr,
		"--liana.max-staleness=1h",
		"--liana.timeout=10s",
		patientFeed,
	)

	// This user is idle until the promotion, so the cookie keeps a token from before the switch.
	idle := s.user("1")
	must(t, idle.expect("PUT", "/notes/1/like", `{"changed": true, "likes": 1}`))

	var phase atomic.Int32
	fans, stop := startFans(t, s, &phase)
	defer stop()
	awaitLikes(t, fans)

	for _, f := range fans {
		f.markDurable() // East has acknowledged these likes.
	}
	cluster.CLI(t, "cluster", "switch", "west")
	cluster.WaitStandbys(t)
	awaitLikes(t, fans)

	// The switch has lost nothing.
	for _, f := range fans {
		for note := range f.count() {
			must(t, f.expect("GET", fmt.Sprint("/feed?notes=", f.firstNote+note), `[{"liked": true, "likes": 1}]`))
		}
	}

	phase.Store(duringLoss)
	west.Pause(t)
	phase.Store(afterLoss)

	// A session reads its own like from the standby, and the staleness limit lets a new visitor read too.
	must(t, idle.expect("GET", "/feed?notes=1", `[{"liked": true, "likes": 1}]`))
	must(t, s.user("2").expect("GET", "/feed?notes=1", `[{"liked": false, "likes": 1}]`))

	cluster.CLI(t, "cluster", "promote", "--yes")
	must(t, idle.run(
		step{"GET", "/feed?notes=1", `[{"liked": true, "likes": 1}]`},
		step{"PUT", "/notes/2/like", `{"changed": true, "likes": 1}`},
		step{"GET", "/me/likes", `{"notes": ["2", "1"]}`},
	))
	phase.Store(afterPromotion)
	awaitLikes(t, fans)
	stop()

	for _, f := range fans {
		poll.UntilSuccess(t, "the repair has finished, and the likes match the model", f.verify)
	}
	poll.UntilSuccess(t, "the service is healthy", func() error {
		return idle.expect("GET", "/actuator/health", `{"status": "UP"}`)
	})
}

// startFans starts users who like notes until stop is called.
func startFans(t *testing.T, s *service, phase *atomic.Int32) (fans []*fan, stop func()) {
	const count, notesPerFan, thinkTime = 4, 1_000_000, 50 * time.Millisecond
	var (
		running sync.WaitGroup
		stopped atomic.Bool
	)

	for i := range count {
		f := &fan{user: s.user(strconv.Itoa(100 + i)), firstNote: (i + 1) * notesPerFan, phase: phase}
		fans = append(fans, f)
		running.Go(func() {
			for !stopped.Load() && !t.Failed() {
				if err := f.likeNext(); err != nil {
					t.Error(err)
				}
				time.Sleep(thinkTime)
			}
		})
	}

	return fans, func() {
		stopped.Store(true)
		running.Wait()
	}
}

// awaitLikes waits until each fan has made a few more requests.
func awaitLikes(t *testing.T, fans []*fan) {
	t.Helper()
	for _, f := range fans {
		target := f.count() + 3
		poll.UntilSuccess(t, "each fan likes more notes", func() error {
			if t.Failed() {
				t.FailNow()
			}
			if got := f.count(); got < target {
				return fmt.Errorf("user %s has made %d of %d requests", f.id, got, target)
			}
			return nil
		})
	}
}
