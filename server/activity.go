package server

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/activity"
)

// The times that can be asked for, in minutes.
const (
	defaultMinutes     = 15
	maxMinutes         = 60
	defaultHeatMinutes = 60
	defaultLongest     = 20
	maxLongest         = 100
)

// ownActivity is liana.v1.Activity of this node alone, as other nodes ask for it.
type ownActivity struct {
	pb.UnimplementedActivityServer
	s       *Server
	started time.Time
	rec     *activity.Recorder
}

// Activity is what other nodes ask of this one.
func (s *Server) Activity() pb.ActivityServer { return s.activity }

func (o *ownActivity) attached() (*Attachment, error) {
	if a := o.s.calls.attached.Load(); a != nil {
		return a, nil
	}
	return nil, errNotReady
}

// record hands what was done to the recorder, at whole tens of seconds: so the points of nodes
// have the same times.
func (o *ownActivity) record() {
	for {
		now := time.Now()
		select {
		case <-o.s.calls.stopping.Done():
			return
		case <-time.After(now.Truncate(activity.SampleInterval).Add(activity.SampleInterval).Sub(now)):
		}
		now = time.Now()
		o.rec.Record(o.s.calls.metrics.moment(now))
		if a, err := o.attached(); err == nil {
			o.rec.RecordSlots(now, func(tell func(int, uint64, uint64)) {
				a.Backend.SlotActivity(func(s graph.Slot, reads, writes uint64) { tell(int(s), reads, writes) })
			})
		}
	}
}

// minutes is the time that a request asks for.
func minutes(asked uint32, unset, most int) (int, error) {
	switch {
	case asked == 0:
		return unset, nil
	case int(asked) > most:
		return 0, invalid("minutes", fmt.Sprintf("1 to %d, or 0 for %d", most, unset), "%d", asked)
	}
	return int(asked), nil
}

func (o *ownActivity) GetActivity(_ context.Context, req *pb.GetActivityRequest) (*pb.GetActivityResponse, error) {
	n, err := minutes(req.GetMinutes(), defaultMinutes, maxMinutes)
	if err != nil {
		return nil, err
	}
	a, err := o.attached()
	if err != nil {
		return nil, err
	}
	node := &pb.NodeActivity{
		Node: a.Node.NodeID, Version: a.Node.Version, Started: o.started.Unix(), Ready: o.s.Readiness() == nil, MemoryBytes: memoryBytes(),
		Points: o.rec.Points(n * int(time.Minute/activity.SampleInterval)), Methods: o.rec.Methods(),
	}
	if a.Disk != nil {
		node.DiskFreeBytes, _ = a.Disk.State()
	}
	for _, st := range a.Stores {
		node.DiskUsedBytes += uint64(st.Stats().DiskBytes)
	}
	return &pb.GetActivityResponse{Nodes: []*pb.NodeActivity{node}}, nil
}

func (o *ownActivity) GetHeatMap(_ context.Context, req *pb.GetHeatMapRequest) (*pb.GetHeatMapResponse, error) {
	n, err := minutes(req.GetMinutes(), defaultHeatMinutes, activity.MaxMinutes)
	if err != nil {
		return nil, err
	}
	return o.rec.HeatMap(time.Now(), n), nil
}

func (o *ownActivity) ListLongest(_ context.Context, req *pb.ListLongestRequest) (*pb.ListLongestResponse, error) {
	n := int(cmp.Or(req.GetLimit(), defaultLongest))
	if n > maxLongest {
		return nil, invalid("limit", fmt.Sprintf("1 to %d, or 0 for %d", maxLongest, defaultLongest), "%d", n)
	}
	a, err := o.attached()
	if err != nil {
		return nil, err
	}
	out, s := &pb.ListLongestResponse{}, a.Backend.Schema()
	for _, l := range a.Backend.LongestLists(n) {
		def, ok := s.EdgeTypeByID(l.List.Type)
		if !ok {
			continue // of a schema that this node has not heard of yet
		}
		out.Lists = append(out.Lists, &pb.LongList{
			Vertex: &pb.Vertex{Type: s.VertexTypeName(l.List.Vertex.Type), Id: l.List.Vertex.ID},
			Type:   def.Name, Direction: direction(l.List.Dir), Count: l.Count,
		})
	}
	return out, nil
}

func direction(d graph.Direction) pb.Direction {
	if d == graph.In {
		return pb.Direction_IN
	}
	return pb.Direction_OUT
}

func (o *ownActivity) GetListShape(ctx context.Context, req *pb.GetListShapeRequest) (*pb.GetListShapeResponse, error) {
	a, err := o.attached()
	if err != nil {
		return nil, err
	}
	l, _, err := decodeList(names{a.Backend.Schema()}, req)
	if err != nil {
		return nil, err
	}
	shape, err := a.Backend.ListShape(ctx, l)
	if err != nil {
		return nil, err
	}
	out := &pb.GetListShapeResponse{Count: shape.Count, PropertyBytes: shape.PropBytes, Pages: uint64(shape.Pages())}
	for i, name := range []string{"id", "time"} {
		if t := shape.Trees[i]; shape.Tree {
			out.Trees = append(out.Trees, &pb.TreeShape{Order: name, Height: uint32(t.Height), Leaves: uint64(t.Leaves), Branches: uint64(t.Branches)})
		}
	}
	return out, nil
}
