package node_test

import (
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

const seriesSchema = `
vertices: [{name: user, ids: string}, {name: note}, {name: comment}]
edges:
  - {name: vote, from: user, to: [note, comment], labels: one}
  - {name: reaction, from: user, to: note, labels: many}
`

// The model names the period of each edge with package time. Summer time began in Berlin on March 31, 2024.
func TestEdgeSeries(t *testing.T) {
	cfg, ctx := stringIDConfig(t), testContext(t)
	checked(0, os.WriteFile(cfg.Schema, []byte(seriesSchema), 0o600))(t)
	n := startStringNode(t, cfg)

	berlin := checked(time.LoadLocation("Europe/Berlin"))(t)
	march := func(day int) time.Time { return time.Date(2024, time.March, day, 0, 0, 0, 0, berlin) }
	rng := rand.New(rand.NewPCG(1, 2))

	var edges []*pb.Edge
	var token string
	for i := range 200 {
		// Many edges fall on the start of an hour, or just before it.
		at := march(28).Add(time.Duration(rng.IntN(7*24))*time.Hour).UnixMicro() - rng.Int64N(2)
		dst := &pb.Vertex{Type: []string{"note", "comment"}[rng.IntN(2)], Id: strconv.Itoa(i)}
		label := []string{"up", "down"}[rng.IntN(2)]

		edge := &pb.Edge{Src: userOf("ann"), Type: "vote", Dst: dst, Time: at, Labels: []string{label}}
		token = checked(n.AddEdge(ctx, &pb.AddEdgeRequest{Edge: edge, Token: token}))(t).GetToken()
		edges = append(edges, edge)
	}

	for _, test := range []struct {
		step         pb.CalendarStep
		since, until time.Time
		periods      int
		name         func(time.Time) string
	}{
		{pb.CalendarStep_HOUR, march(30), march(33), 71, func(t time.Time) string { return t.Format("02T15") }},
		{pb.CalendarStep_DAY, march(25), march(34), 9, func(t time.Time) string { return t.Format(time.DateOnly) }},
		{pb.CalendarStep_MONTH, march(1), march(62), 2, func(t time.Time) string { return t.Month().String() }},
		{pb.CalendarStep_WEEK, march(18), march(39), 3, func(t time.Time) string {
			_, week := t.ISOWeek()
			return strconv.Itoa(week)
		}},
	} {
		for _, req := range []*pb.CountEdgesRequest{{}, {Label: "up"}, {NeighborType: "comment"}} {
			want := map[string]uint64{}
			for _, e := range edges {
				if strings.HasPrefix(e.Labels[0], req.Label) && strings.HasPrefix(e.Dst.Type, req.NeighborType) {
					want[test.name(time.UnixMicro(e.Time).In(berlin))]++
				}
			}

			req.Vertex, req.Type, req.Consistency = userOf("ann"), "vote", &pb.Consistency{Token: token}
			req.Window = &pb.Window{Since: new(test.since.UnixMicro()), Until: new(test.until.UnixMicro())}
			req.ByPeriod = &pb.Calendar{Step: test.step, TimeZone: berlin.String()}
			resp := checked(n.CountEdges(ctx, req))(t)

			var sum uint64
			end := test.since.UnixMicro()
			for _, p := range resp.Periods {
				name := test.name(time.UnixMicro(p.Since).In(berlin))
				if p.Since != end || p.Count != want[name] {
					t.Errorf("%v: period %s is %v, want %d edges since %d", req, name, p, want[name], end)
				}
				sum, end = sum+p.Count, p.Until
			}
			if len(resp.Periods) != test.periods || end != test.until.UnixMicro() || resp.Count != sum {
				t.Errorf("%v: got %v, want %d periods and their sum", req, resp, test.periods)
			}
		}
	}

	days := &pb.Calendar{Step: pb.CalendarStep_DAY}
	recent := &pb.Window{Since: new(time.Now().Add(-time.Hour).UnixMicro())}
	unknown := &pb.CountEdgesRequest{Vertex: userOf("nobody"), Type: "vote", Window: recent, ByPeriod: days}
	if resp := checked(n.CountEdges(ctx, unknown))(t); len(resp.Periods) != 1 || resp.Count != 0 {
		t.Errorf("an unknown vertex has the series %v, want today without edges", resp)
	}

	for want, req := range map[string]*pb.CountEdgesRequest{
		"by_period.step":      {Window: recent, ByPeriod: &pb.Calendar{}},
		"by_period.time_zone": {Window: recent, ByPeriod: &pb.Calendar{Step: days.Step, TimeZone: "../zone"}},
		"needs a start":       {ByPeriod: days},
		"no top labels":       {Window: recent, ByPeriod: days, TopLabels: 1},
		"a window or a label": {Window: recent, ByPeriod: days, Label: "heart"},
	} {
		req.Vertex, req.Type = userOf("ann"), "reaction"
		if _, err := n.CountEdges(ctx, req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want an error with %q", req, err, want)
		}
	}
}
