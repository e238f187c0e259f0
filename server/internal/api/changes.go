package api

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/watch"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type changeWatcher interface {
	// Watch calls emit from one goroutine until ctx is done or emit fails.
	Watch(ctx context.Context, q watch.Query, emit func(watch.Batch) error) error
}

// changeService implements liana.v1.Changes.
type changeService struct {
	pb.UnimplementedChangesServer
	schema   schemaFunc
	ids      idCodec
	sessions *sessions
	backend  changeWatcher
}

// These constants limit one WatchResponse. The last change added may take the message over
// watchMessageBytes, but the message stays far below gRPC's 4 MiB limit.
const (
	watchMessageBytes   = 1 << 20
	watchMessageChanges = 10_000
)

// errRestartWatch means that the names in a watch's filter changed before its first response.
var errRestartWatch = errors.New("the schema changed at the start of the watch")

func (s *changeService) Watch(req *pb.WatchRequest, stream grpc.ServerStreamingServer[pb.WatchResponse]) error {
	for {
		if err := s.watch(req, nil, stream); !errors.Is(err, errRestartWatch) {
			return err
		}
	}
}

// watch serves a watch of the change logs, or of rows if that is not nil.
func (s *changeService) watch(
	req *pb.WatchRequest, rows *graph.ChangeRows, stream grpc.ServerStreamingServer[pb.WatchResponse],
) error {
	sc := s.ids.codec()
	q, err := sc.decodeWatch(req)
	if err != nil {
		return err
	}
	q.Cluster = s.sessions.issuer.Cluster
	q.Rows = rows
	q.Convert = func(c *graph.Change) (any, error) { return s.schema.codec().marshalChange(c) }

	ctx := stream.Context()
	token := q.Token
	started := false
	err = s.backend.Watch(ctx, q, func(w watch.Batch) error {
		current := s.schema.codec()
		if !started && current.CheckVersion(sc.Version) != nil {
			return errRestartWatch
		}

		readToken := ""
		if !started && rows == nil {
			readToken = s.sessions.allWritesToken()
		}
		started = true

		if err := sc.checkFilterNames(req, current); err != nil {
			return err
		}

		if err := sendChanges(stream, w, readToken); err != nil {
			return err
		}
		token = w.Token
		return nil
	})

	// If the watch was canceled for a specific reason, report that reason instead of context.Canceled.
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		err = cause
	}
	if errors.Is(err, rpcerr.ErrSlowConsumer) {
		err = rpcerr.ErrSlowWatcher
	}
	return rpcerr.WithMetadata(err, watchErrorMetadata(err, token)...)
}

// checkFilterNames returns an error if a type that req filters on was renamed or dropped during the watch.
// sc holds the schema from the start of the watch, and current holds the latest schema. Without this check,
// the watch could silently stop receiving changes, or match a different type after the client reconnects.
func (sc schemaCodec) checkFilterNames(req *pb.WatchRequest, current schemaCodec) error {
	if current.Version == sc.Version {
		return nil
	}

	changed := func(field, name string) error {
		return graph.Invalidf(field, "a type in the current schema",
			"type %q was renamed or dropped during the watch; update the filter and continue from the resume token",
			name)
	}

	for i, name := range req.GetEdgeTypes() {
		before, _, _ := sc.decodeDirectedType("", name, graph.Out)
		if now, _, err := current.decodeDirectedType("", name, graph.Out); err != nil || !now.HasVariant(before.ID) {
			return changed(elementPath("edge_types", i), name)
		}
	}

	vertexTypeChanged := func(name string) bool {
		before, _ := sc.VertexType(name)
		now, _ := current.VertexType(name)
		return now != before
	}
	if i := slices.IndexFunc(req.GetVertexTypes(), vertexTypeChanged); i >= 0 {
		return changed(elementPath("vertex_types", i), req.GetVertexTypes()[i])
	}
	if v := req.GetVertex(); v != nil && vertexTypeChanged(v.GetType()) {
		return changed("vertex.type", v.GetType())
	}
	return nil
}

// maxErrorToken limits the length of the resume token in an error. A token grows with the number of shards, and
// gRPC sends an error in its headers, of which Java and many proxies accept only 4 or 8 KiB. Without the token, a
// client resumes from its last response, which has the same one.
const maxErrorToken = 2 << 10

// watchErrorMetadata returns the key-value pairs that a client needs to resume a failed watch.
func watchErrorMetadata(err error, token string) (pairs []string) {
	if token != "" && len(token) <= maxErrorToken {
		pairs = append(pairs, "resume_token", token)
	}
	if trimmed, ok := errors.AsType[*graph.TrimmedError](err); ok {
		pairs = append(pairs, "shard", strconv.FormatUint(uint64(trimmed.Shard), 10),
			"oldest_position", strconv.FormatUint(uint64(trimmed.Oldest), 10),
			"recovered", strconv.FormatBool(trimmed.Recovered))
	}
	return pairs
}

func (sc schemaCodec) decodeWatch(req *pb.WatchRequest) (watch.Query, error) {
	q := watch.Query{Token: req.GetResumeToken(), Heartbeat: time.Duration(req.GetHeartbeatMs()) * time.Millisecond}
	q.UntilCaughtUp, q.CompleteAfter = req.GetUntilCaughtUp(), req.GetCompleteAfter()
	if ms := req.GetHeartbeatMs(); ms != 0 && (ms < 100 || ms > 60_000) {
		return q, graph.Invalidf("heartbeat_ms", "100 to 60000, or 0 for the default of 5000", "%d is out of range", ms)
	}
	switch req.GetStart() {
	case pb.WatchStart_WATCH_START_UNSPECIFIED, pb.WatchStart_WATCH_START_NOW:
	case pb.WatchStart_WATCH_START_OLDEST:
		q.Start = watch.StartOldest
	default:
		return q, graph.Invalidf("start", "WATCH_START_NOW, WATCH_START_OLDEST",
			"unknown enum value %d", req.GetStart())
	}
	var err error
	q.Filter, err = sc.decodeChangeFilter(req)
	return q, err
}

func (sc schemaCodec) decodeChangeFilter(req *pb.WatchRequest) (f watch.Filter, err error) {
	for i, k := range req.GetKinds() {
		if k < pb.ChangeKind_EDGE_ADDED || k > pb.ChangeKind_COUNTER_CHANGED {
			return f, graph.Invalidf(elementPath("kinds", i), "EDGE_ADDED, EDGE_DELETED, EDGE_UPDATED, COUNTER_CHANGED",
				"unknown enum value %d", k)
		}
		f.Kinds = append(f.Kinds, graph.ChangeKind(k))
	}

	for i, name := range req.GetEdgeTypes() {
		def, _, err := sc.decodeDirectedType(elementPath("edge_types", i), name, graph.Out)
		if err != nil {
			return f, err
		}
		for _, variant := range def.Variants() {
			f.EdgeTypes = append(f.EdgeTypes, variant.ID)
		}
	}

	for i, name := range req.GetVertexTypes() {
		t, err := sc.decodeVertexType(elementPath("vertex_types", i), name)
		if err != nil {
			return f, err
		}
		f.VertexTypes = append(f.VertexTypes, t)
	}

	if req.GetVertex() != nil {
		v, err := sc.decodeVertex("vertex", req.GetVertex())
		if err != nil {
			return f, err
		}
		f.Vertex = &v
		if sc.StringIDs(v.Type) {
			f.StringID = req.GetVertex().GetId()
		}
	}
	return f, nil
}

// encodedChange is the wire encoding of one element of WatchResponse.changes, including its tag. A
// change is encoded once, and all watchers share the bytes.
type encodedChange []byte

// usualChangeBytes has room for a change with integer IDs and without properties.
const usualChangeBytes = 96

func (sc schemaCodec) marshalChange(c *graph.Change) (any, error) {
	if sc.ChangeDropped(c) {
		return encodedChange(nil), nil // Every filter rejects the change.
	}
	out, err := sc.encodeChange(c)
	if err != nil {
		return nil, err
	}

	b, err := protocodec.Append(make([]byte, 0, usualChangeBytes), &pb.WatchResponse{Changes: []*pb.Change{out}})
	return encodedChange(b), err
}

// sendChanges sends a batch of changes in one or more messages. The last message carries the resume
// token and readToken. The changes are already encoded, so sendChanges attaches their bytes as protobuf
// unknown fields, which are marshaled verbatim. This avoids encoding each change again for every watcher.
func sendChanges(stream grpc.ServerStreamingServer[pb.WatchResponse], w watch.Batch, readToken string) error {
	for {
		size := 0
		n := 0
		for ; n < len(w.Converted) && n < watchMessageChanges && size <= watchMessageBytes; n++ {
			size += len(w.Converted[n].(encodedChange))
		}

		changes := make([]byte, 0, size)
		for _, f := range w.Converted[:n] {
			changes = append(changes, f.(encodedChange)...)
		}
		w.Converted = w.Converted[n:]

		m := new(pb.WatchResponse)
		m.ProtoReflect().SetUnknown(changes)
		if len(w.Converted) == 0 {
			m.ResumeToken = w.Token
			m.Token = readToken
			return stream.Send(m)
		}
		if err := stream.Send(m); err != nil {
			return err
		}
	}
}

func (sc schemaCodec) encodeChange(c *graph.Change) (*pb.Change, error) {
	if err := sc.Covers(c); err != nil {
		return nil, err
	}

	out := &pb.Change{
		Kind:       pb.ChangeKind(c.Kind),
		Cause:      pb.Cause(pb.Cause_value[c.Cause.String()]),
		Slot:       uint32(c.Slot),
		Position:   uint64(c.Position),
		CommitTime: c.CommitTime,
	}

	if c.Kind == graph.CounterChanged {
		out.Counter = sc.encodeCounter(c.Counter, c.StringID)
		out.Value = c.Value
		out.Delta = c.Delta
		out.Deleted = c.Deleted
		out.ExpireAt = c.ExpireAt
		return out, nil
	}

	old, err := graph.DecodeAttributes(c.OldProps)
	if err != nil {
		return nil, err
	}

	def, _ := sc.EdgeTypeByID(c.List.Type)
	out.OldTime = c.OldTime
	out.OldProperties = old.Properties
	out.OldLabels = old.Labels
	out.Edge = &pb.Edge{
		Type: def.Name,
		Time: c.Edge.Time,
		Src:  sc.encodeChangedVertex(c.List.Vertex, c.StringID),
		Dst:  sc.encodeChangedVertex(graph.Vertex{Type: def.To, ID: c.Edge.Neighbor}, c.NeighborStringID),
	}
	return out, setAttributes(out.Edge, c.Edge.Props)
}

// encodeChangedVertex converts a vertex in a change event to protobuf. It needs no dictionary
// lookup, because the event already includes the vertex's string ID, if any.
func (sc schemaCodec) encodeChangedVertex(v graph.Vertex, stringID string) *pb.Vertex {
	out := &pb.Vertex{Type: sc.VertexTypeName(v.Type), Id: stringID}
	if !sc.StringIDs(v.Type) {
		out.Id = pb.FormatID(v.ID)
	}
	return out
}

func (sc schemaCodec) encodeCounter(c graph.CounterRef, stringID string) *pb.CounterRef {
	if c.Key != "" {
		// Redis clients can create keys that are not valid UTF-8, which protobuf cannot encode. Replace
		// the invalid bytes, or every watch that includes this change would fail.
		return &pb.CounterRef{Key: strings.ToValidUTF8(c.Key, "\uFFFD")}
	}
	out := &pb.CounterRef{Vertex: sc.encodeChangedVertex(c.Vertex, stringID)}
	if def, ok := sc.MetricByID(c.Vertex.Type, c.Metric); ok {
		out.Metric = def.Name
	}
	return out
}
