package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// readCount returns the value of liana_reads_<name>_total.
func (d *daemon) readCount(name string) (n float64) {
	d.t.Helper()
	_, text, _ := strings.Cut(d.get("/metrics"), "\nliana_reads_"+name+"_total ")
	if _, err := fmt.Sscan(text, &n); err != nil {
		d.t.Fatalf("metric %s: %v", name, err)
	}
	return n
}

func (s *systemRun) ensureGateway() {
	if err := s.joinGateway(s.rng); err != nil {
		s.t.Fatal(err)
	}
	s.publishNodes()
}

// checkRemoteReads runs concurrent sessions on the gateway while one storage node after another is slow to
// answer it. The sessions must read their own writes, and the gateway must merge and hedge their reads.
func (s *systemRun) checkRemoteReads() error {
	if s.gateway == nil {
		return nil
	}
	defer s.cluster.proxy.heal()
	d, nodes := s.gateway.daemon(), s.storageNodes()
	merged, won := d.readCount("merged"), d.readCount("hedges_won")
	for round := range 10 * len(nodes) {
		for i, n := range nodes {
			link := linkFault{delay: time.Millisecond}
			if i == round%len(nodes) {
				link.delay = 300 * time.Millisecond
			}
			s.cluster.proxy.set(n.name, s.gateway.name, link)
		}
		var sessions sync.WaitGroup
		for i := range 12 {
			sessions.Go(func() { s.readOwnWrite(d, fmt.Sprint(expiringPrefix, "session", i)) })
		}
		sessions.Wait()
		covered := d.readCount("merged") > merged && d.readCount("hedges_won") > won
		if covered || s.ctx.Err() != nil {
			return context.Cause(s.ctx)
		}
	}
	return fmt.Errorf("the gateway merged %v reads and won %v hedges, want some of each",
		d.readCount("merged")-merged, d.readCount("hedges_won")-won)
}

// readOwnWrite ignores failed calls, because the cluster may still be recovering from a fault.
func (s *systemRun) readOwnWrite(d *daemon, key string) {
	counter := &trackedCounter{key: key}
	if counter.incr(s.ctx, d) != nil {
		return
	}
	written := counter.last(time.Now())
	for range 3 {
		got, err := counter.read(s.ctx, d, &pb.Consistency{Token: written.token})
		if err == nil && got < written.value {
			s.abort(fmt.Errorf("counter %s: a session read %d after it wrote %d", key, got, written.value))
		}
	}
}

// A node that is silent for half of every second causes no election. It must not delay the reads of a
// gateway, nor those of its own followers.
func TestStalledNodeDoesNotDelayReads(t *testing.T) { simulate(t, testStalledNodeDoesNotDelayReads) }

func testStalledNodeDoesNotDelayReads(t *testing.T) {
	tc := startThreeNodes(t)
	gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway")
	tc.waitForStable()
	const seconds, readsPerSecond = 4, 100
	var slow atomic.Int64
	for stalled := range 3 {
		others := slices.Delete(slices.Clone(tc.nodes), stalled, stalled+1)
		var calls sync.WaitGroup
		for i := range seconds * readsPerSecond {
			switch i % readsPerSecond {
			case 0:
				tc.isolate(stalled)
			case readsPerSecond / 2:
				tc.proxy.heal()
			}
			d := others[i%len(others)].daemon()
			counter := &trackedCounter{key: fmt.Sprint("page", i)}
			calls.Go(func() {
				start := time.Now()
				if _, err := counter.read(t.Context(), d, nil); err != nil {
					t.Error(err)
				}
				if time.Since(start) > 150*time.Millisecond {
					slow.Add(1)
				}
				if i%5 == 0 {
					_ = counter.incr(t.Context(), d) // The write only keeps the followers behind their leaders.
				}
			})
			time.Sleep(time.Second / readsPerSecond)
		}
		calls.Wait()
	}
	total, won := int64(3*seconds*readsPerSecond), gateway.daemon().readCount("hedges_won")
	t.Logf("%d of %d reads were slow, and %v hedges won", slow.Load(), total, won)
	if slow.Load() > total/100 || won == 0 {
		t.Error("want at most 1% slow reads, and a successful hedge")
	}
}
