package e2e

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// An export that is canceled while it acquires snapshots must release them, because they keep
// obsolete files on disk. The test needs the real clock, because a fake one stands still while the node computes.
func TestCanceledExportsReleaseSnapshots(t *testing.T) {
	d := startDaemon(t, t.TempDir())
	for range 200 {
		ctx, cancel := context.WithTimeout(testCtx(t), time.Duration(rand.IntN(3000))*time.Microsecond)
		if s, err := d.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{}); err == nil {
			_, _ = s.Recv() // The deadline may have passed already.
		}
		cancel()
	}
	canceledAt := time.Now()
	poll.Until(t, "all iterators are closed", func() bool {
		// A leaked snapshot would expire after one minute.
		return strings.Contains(d.get("/metrics"), "\nliana_store_open_iterators{store=\"state\"} 0\n") ||
			time.Since(canceledAt) > 50*time.Second
	})
	if elapsed := time.Since(canceledAt); elapsed > 50*time.Second {
		t.Errorf("iterators were still open after %v", elapsed)
	}
}
