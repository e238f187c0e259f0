package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// standby returns what the node knows about the only standby region.
func (d *daemon) standby() *pb.StandbyStatus {
	d.t.Helper()
	resp, err := d.admin.GetStatus(testCtx(d.t), &pb.GetStatusRequest{})
	if err != nil || len(resp.GetHealth().GetStandbys()) != 1 {
		d.t.Fatalf("got %v, %v; want one standby", resp.GetHealth(), err)
	}
	return resp.GetHealth().GetStandbys()[0]
}

// wantStandby checks the readiness of the standby, and that its lag is known and within the given seconds.
func (d *daemon) wantStandby(ready bool, least, most float64) {
	d.t.Helper()
	s := d.standby()
	if s.GetReady() != ready || s.LagSeconds == nil || s.GetLagSeconds() < least || s.GetLagSeconds() > most {
		d.t.Errorf("got {%v}, want ready=%t and a lag of %v to %v s", s, ready, least, most)
	}
}

func (d *daemon) wantInPage(path string, texts ...string) {
	d.t.Helper()
	page := d.get(path)
	for _, text := range texts {
		if !strings.Contains(page, text) {
			d.t.Errorf("%s lacks %s", path, text)
		}
	}
}

func problemMetric(condition string, count int) string {
	return fmt.Sprintf("liana_health_problems{condition=%q} %d\n", condition, count)
}

func TestStandbyHealth(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startRegions(t, 2)
		tc.addNodeIn("north", "--join", tc.nodes[0].peer, "--roles", "gateway")
		tc.connectRegions()
		east, west := tc.node(0), tc.node(3)

		// An idle standby is one round trip behind, whatever its clocks say.
		east.addLike(1, 1)
		east.awaitHealth(t, "healthy", "", true)
		tc.skew(4, -time.Hour)
		time.Sleep(20 * time.Second)
		for _, d := range []*daemon{east, west} {
			d.wantStandby(true, 0, 0.2)
			d.wantInPage("/metrics", `liana_standby_ready{region="west"} 1`, `liana_standby_lag_seconds{region="west"}`)
			d.wantInPage("/console/", "<dt>Standby west</dt><dd>ready", "east (primary)")
		}
		tc.skew(4, 0)

		// Heartbeats and polls get through a narrow link, but the entries need minutes.
		tc.setRegionLinks(linkFault{delay: regionDelay, rate: 2000})
		east.likeInBatches(0, 20_000)
		time.Sleep(12 * time.Second)
		west.wantStandby(true, 12, 30)
		tc.await("the primary sees the lag", func(a *pb.GetClusterResponse) bool { // A poll can time out on this link.
			h := a.GetHealth()
			isLagging := strings.Contains(h.String(), "standby_lagging")
			return h.GetState() == "degraded" && isLagging && h.GetStandbys()[0].GetLagSeconds() >= 12
		})

		tc.connectRegions()
		east.awaitHealth(t, "healthy", "", true)
		time.Sleep(5 * time.Second)

		tc.setRegionLinks(linkFault{blocked: true})
		time.Sleep(20 * time.Second)
		east.wantStandby(false, 20, 22)
		west.wantStandby(true, 20, 22)
		east.awaitHealth(t, "degraded", "standby_not_ready", true)
		west.wantInPage("/metrics", "liana_standby_node 1\n",
			problemMetric("primary_unreachable", 1), problemMetric("no_quorum", 0))

		// After a restart, nobody in the region knows when it last was current.
		for _, node := range tc.nodesIn("west") {
			node.kill()
		}
		launched := tc.nodes[3].launch("--peer-addr", tc.nodes[3].peer)
		time.Sleep(5 * time.Second)
		n, err := launched.simulated.running.Load().Node()
		if err != nil {
			t.Fatal(err)
		}
		restarted := &daemon{process: launched, info: map[string]string{"http": n.Info().HTTPAddr}}
		restarted.wantInPage("/metrics", `liana_standby_ready{region="west"} 1`, problemMetric("standby_lagging", 1))
		if strings.Contains(restarted.get("/metrics"), "liana_standby_lag_seconds") {
			t.Error("a restarted node claims to know its lag")
		}
	})
}
