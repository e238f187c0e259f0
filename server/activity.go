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

// localActivity is liana.v1.Activity of this node alone, as other nodes ask for it.
type localActivity struct {
	pb.UnimplementedActivityServer
	s        *Server
	started  time.Time
	recorder *activity.Recorder
}

// Activity is what other nodes ask of this one.
func (s *Server) Activity() pb.ActivityServer { return s.activity }

func (o *localActivity) attached() (*Attachment, error) {
	if a := o.s.interceptor.attached.Load(); a != nil {
		return a, nil
	}
	return nil, ErrNotReady
}

// record hands what was done to the recorder, at whole tens of seconds: so the points of nodes
// have the same times.
func (o *localActivity) record() {
	for {
		now := time.Now()
		select {
		case <-o.s.interceptor.stopping.Done():
			return
		case <-time.After(now.Truncate(activity.SampleInterval).Add(activity.SampleInterval).Sub(now)):
		}
		now = time.Now()
		o.recorder.Record(o.s.interceptor.metrics.sample(now))
		if a, err := o.attached(); err == nil {
			o.recorder.RecordSlots(now, func(emit func(int, uint64, uint64)) {
				a.Backend.SlotActivity(func(s graph.Slot, reads, writes uint64) { emit(int(s), reads, writes) })
			})
		}
	}
}

// decodeMinutes is the time that a request asks for.
func decodeMinutes(requested uint32, defaultValue, limit int) (int, error) {
	switch {
	case requested == 0:
		return defaultValue, nil
	case int(requested) > limit:
		return 0, invalidField("minutes", fmt.Sprintf("1 to %d, or 0 for %d", limit, defaultValue), "%d", requested)
	}
	return int(requested), nil
}

func (o *localActivity) GetActivity(_ context.Context, req *pb.GetActivityRequest) (*pb.GetActivityResponse, error) {
	n, err := decodeMinutes(req.GetMinutes(), defaultMinutes, maxMinutes)
	if err != nil {
		return nil, err
	}
	a, err := o.attached()
	if err != nil {
		return nil, err
	}
	node := &pb.NodeActivity{
		Node: a.Node.NodeID, Version: a.Node.Version, Started: o.started.Unix(), Ready: o.s.Readiness() == nil, MemoryBytes: memoryBytes(),
		Points: o.recorder.Points(n * int(time.Minute/activity.SampleInterval)), Methods: o.recorder.Methods(),
	}
	if a.Disk != nil {
		node.DiskFreeBytes, _ = a.Disk.State()
	}
	for _, st := range a.Stores {
		node.DiskUsedBytes += uint64(st.Stats().DiskBytes)
	}
	return &pb.GetActivityResponse{Nodes: []*pb.NodeActivity{node}}, nil
}

func (o *localActivity) GetHeatMap(_ context.Context, req *pb.GetHeatMapRequest) (*pb.GetHeatMapResponse, error) {
	n, err := decodeMinutes(req.GetMinutes(), defaultHeatMinutes, activity.MaxMinutes)
	if err != nil {
		return nil, err
	}
	return o.recorder.HeatMap(time.Now(), n), nil
}

func (o *localActivity) ListLongest(_ context.Context, req *pb.ListLongestRequest) (*pb.ListLongestResponse, error) {
	n := int(cmp.Or(req.GetLimit(), defaultLongest))
	if n > maxLongest {
		return nil, invalidField("limit", fmt.Sprintf("1 to %d, or 0 for %d", maxLongest, defaultLongest), "%d", n)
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
			Type:   def.Name, Direction: encodeDirection(l.List.Dir), Count: l.Count,
		})
	}
	return out, nil
}

func encodeDirection(d graph.Direction) pb.Direction {
	if d == graph.In {
		return pb.Direction_IN
	}
	return pb.Direction_OUT
}

func (o *localActivity) GetListShape(ctx context.Context, req *pb.GetListShapeRequest) (*pb.GetListShapeResponse, error) {
	a, err := o.attached()
	if err != nil {
		return nil, err
	}
	l, _, err := decodeList(schemaCodec{a.Backend.Schema()}, req)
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
