package e2e

import (
	"context"
	"fmt"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// countEdgesByPeriod checks each hour of a series as the count of a window.
func (c *systemClient) countEdgesByPeriod() error {
	l := c.drawLabeledList()
	if !l.allowsWindow() {
		l.label = 0
	}

	const hours = 12
	since, hour := c.drawTime(), time.Hour.Microseconds()
	k := l.selector()
	req := &pb.CountEdgesRequest{
		Vertex:       l.vertex().ref(),
		Type:         k.Type,
		Direction:    k.Direction,
		NeighborType: k.NeighborType,
		Label:        k.Label,
		Window:       &pb.Window{Since: new(since), Until: new(since + hours*hour)},
		ByPeriod:     &pb.Calendar{Step: pb.CalendarStep_HOUR, TimeZone: "Europe/Berlin"},
	}

	return c.read(req, func(ctx context.Context, d *daemon, v modelView) error {
		req.Consistency = v.consistency
		resp, err := d.graph.CountEdges(ctx, req)
		if err != nil {
			return err
		}
		if len(resp.Periods) != hours {
			return fmt.Errorf("got %d periods, want %d", len(resp.Periods), hours)
		}

		for i, p := range resp.Periods {
			start := since + int64(i)*hour
			w := &pb.Window{Since: new(start), Until: new(start + hour)}
			if err := v.peers(l, w).checkCount(l, p.Count); err != nil {
				return fmt.Errorf("period %d: %w", i, err)
			}
		}
		return nil
	})
}
