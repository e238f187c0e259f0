package server

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/api"
	"github.com/lianadb/liana/server/internal/diskspace"
)

type stalledSink struct{ api.Sink }

func (stalledSink) Health() []health.Sink {
	return []health.Sink{{Stalled: time.Hour, Err: errors.New("redis.internal")}}
}

func TestLocalProblemsAppearInEveryView(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	a := *r.attached.Load()
	a.Disk = diskspace.NewMonitor(t.TempDir(), 1<<62, slog.New(slog.DiscardHandler))
	defer a.Disk.Close()
	a.Sink = stalledSink{}
	a.Certificates = func() []auth.Expiry { return []auth.Expiry{{File: "node.pem"}} }
	r.Attach(a)
	r.fake.hook(func(f *fakeBackend) {
		f.replicas = []graph.ReplicaHealth{{Shard: 1, Stuck: &graph.StuckOutbox{To: 2}}}
	})

	st, err := r.admin.GetStatus(ctx, &pb.GetStatusRequest{})
	if err != nil || st.GetHealth().GetState() != "unhealthy" || st.GetShards()[0].GetHealth() != "unhealthy" {
		t.Errorf("status: %v, %v", st, err)
	}
	code, readyz := get(t, r.Server, "/readyz")
	if code != 503 || strings.Contains(readyz, "redis.internal") {
		t.Errorf("/readyz: %d %s", code, readyz)
	}
	_, metrics := get(t, r.Server, "/metrics")
	for _, c := range []string{"outbox_stuck", "disk_low", "sink_stopped", "certificate_expiring"} {
		if !strings.Contains(st.String(), c) || !strings.Contains(readyz, c) ||
			!strings.Contains(metrics, `{condition="`+c+`"} 1`) {
			t.Errorf("%s is missing from the status, /readyz or the metrics", c)
		}
	}
	poll.Until(t, "NOT_SERVING", func() bool {
		h, _ := healthpb.NewHealthClient(r.conn).Check(ctx, &healthpb.HealthCheckRequest{})
		return h.GetStatus() == healthpb.HealthCheckResponse_NOT_SERVING
	})
}
