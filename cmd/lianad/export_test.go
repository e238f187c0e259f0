package main

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// An export that is given up while the state is being fixed for it keeps none of it: what is kept
// holds on to files that storage would delete.
func TestCanceledExportsReleaseSnapshots(t *testing.T) {
	d := startDaemon(t, t.TempDir())
	for range 200 {
		ctx, cancel := context.WithTimeout(testCtx(t), time.Duration(rand.IntN(3000))*time.Microsecond)
		if s, err := d.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{}); err == nil {
			_, _ = s.Recv() // it may be over by then
		}
		cancel()
	}
	canceledAt := time.Now()
	waitFor(t, "nothing is kept", func() bool {
		// Left alone it would go after a minute.
		return strings.Contains(d.get("/metrics"), "\nliana_store_open_iterators{store=\"state\"} 0\n") || time.Since(canceledAt) > 50*time.Second
	})
	if elapsed := time.Since(canceledAt); elapsed > 50*time.Second {
		t.Errorf("it was kept for %v", elapsed)
	}
}
