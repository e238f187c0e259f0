package callmux

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestAnnouncementsReachOpenAndLaterStreams(t *testing.T) {
	run(t, func(t *testing.T, e *env) {
		var mu sync.Mutex
		var received []uint32
		e.client.cfg.OnAnnouncement = func(a *pb.Announcement) {
			mu.Lock()
			defer mu.Unlock()
			received = append(received, a.Slots[0].Last)
		}
		wantReceived := func(what, all string) {
			t.Helper()
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			want(t, what, fmt.Sprint(received), all)
		}
		announce := func(last uint32) { e.server.Announce(&pb.Announcement{Slots: []*pb.SlotRange{{Last: last}}}) }
		replaceStream := func() {
			time.Sleep(2 * maxIdleTime)
			e.openStream()
		}

		replaceStream()
		wantReceived("before the first announcement", "[]")

		result := e.start(t.Context(), "5s")
		announce(1)
		wantReceived("while a call runs", "[1]")
		want(t, "the running call", <-result, "5s")

		announce(1)
		want(t, "a later call", e.call(t.Context(), "x"), "x")
		wantReceived("without a change", "[1]")

		announce(2)
		wantReceived("on an idle stream", "[1 2]")

		replaceStream()
		wantReceived("on a new stream", "[1 2 2]")
	})
}
