package api

import (
	"context"
	"slices"
	"unicode/utf8"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/kv"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// exportMessageRows limits the edges or counters in an export message. The message stays below
// gRPC's 4 MiB limit even with the longest type names and the largest properties.
const exportMessageRows = 1000

func (s *adminService) ExportEdges(
	req *pb.ExportEdgesRequest, stream grpc.ServerStreamingServer[pb.ExportEdgesResponse],
) error {
	q := snapshot.ExportQuery{WithHiddenEdges: req.GetIncludeHidden()}
	first, err := s.ids.read(stream.Context(), graph.ReadOptions{Level: graph.Linearizable},
		func(sc schemaCodec) (err error) {
			if req.GetType() != "" {
				def, _, err := sc.decodeDirectedType("type", req.GetType(), graph.Out)
				if err != nil {
					return err
				}
				q.Edges = def.ID
			}
			if req.GetVertex() != nil {
				q.Owner, err = sc.decodeVertex("vertex", req.GetVertex())
			}
			return err
		})
	if err != nil {
		return err
	}

	packed := hasHeader(stream.Context(), pb.PackedExportHeader)
	return s.export(stream, first, q, func(enc *encoder, part snapshot.ExportPage, done float64) error {
		send := func(edges []snapshot.ExportedEdge, hidden bool) error {
			if packed && len(edges) > 0 {
				return sendPacked(stream.Context(), enc, edges, func(chunk *pb.PackedExport) error {
					return stream.Send(&pb.ExportEdgesResponse{Packed: chunk, Hidden: hidden, Done: done})
				})
			}
			return sendInChunks(stream.Context(), enc, edges, enc.encodeExportedEdge, func(chunk []*pb.Edge) error {
				return stream.Send(&pb.ExportEdgesResponse{Edges: chunk, Hidden: hidden, Done: done})
			})
		}

		if len(part.HiddenEdges) > 0 {
			if err := send(part.HiddenEdges, true); err != nil {
				return err
			}
		}
		return send(part.Edges, false)
	})
}

func (s *adminService) ExportCounters(
	req *pb.ExportCountersRequest, stream grpc.ServerStreamingServer[pb.ExportCountersResponse],
) error {
	var filter counterFilter
	first, err := s.ids.read(stream.Context(), graph.ReadOptions{Level: graph.Linearizable},
		func(sc schemaCodec) (err error) {
			filter, err = sc.decodeCounterFilter(req)
			return err
		})
	if err != nil {
		return err
	}

	q := snapshot.ExportQuery{Counters: true, Owner: filter.vertex}
	started := false
	return s.export(stream, first, q, func(enc *encoder, part snapshot.ExportPage, done float64) error {
		if !started && !filter.isEmpty() && enc.CheckVersion(first.Version) != nil {
			return graph.ErrSchemaChanged // In the snapshot, the names may mean other types.
		}
		started = true

		now := s.now().UnixMicro()
		readable := slices.DeleteFunc(part.Counters, func(c graph.CounterValue) bool {
			ref := c.Counter
			if !filter.matches(&ref) {
				return true
			}
			return ref.Period != 0 && !enc.PeriodsOf(ref.Vertex.Type, ref.Metric).IsReadable(ref.Period, now)
		})

		encode := func(c graph.CounterValue) (*pb.ExportedCounter, error) {
			return enc.encodeExportedCounter(c, now), enc.CheckFits(&c.Counter, c.Value)
		}
		return sendInChunks(stream.Context(), enc, readable, encode, func(counters []*pb.ExportedCounter) error {
			return stream.Send(&pb.ExportCountersResponse{Counters: counters, Done: done})
		})
	})
}

// A counterFilter selects the counters of an export. The zero value selects all.
type counterFilter struct {
	vertex graph.Vertex // Its type is 0 if the filter has no vertex.
	types  []graph.VertexType
}

func (sc schemaCodec) decodeCounterFilter(req *pb.ExportCountersRequest) (f counterFilter, err error) {
	for i, name := range req.GetVertexTypes() {
		t, err := sc.decodeVertexType(elementPath("vertex_types", i), name)
		if err != nil {
			return f, err
		}
		if !slices.Contains(f.types, t) {
			f.types = append(f.types, t)
		}
	}

	if req.GetVertex() != nil {
		f.vertex, err = sc.decodeVertex("vertex", req.GetVertex())
	}
	return f, err
}

func (f counterFilter) isEmpty() bool { return f.vertex.Type == 0 && len(f.types) == 0 }

func (f counterFilter) matches(c *graph.CounterRef) bool {
	if c.Key != "" {
		return f.isEmpty()
	}
	return (f.vertex.Type == 0 || f.vertex == c.Vertex) &&
		(len(f.types) == 0 || slices.Contains(f.types, c.Vertex.Type))
}

func (s *adminService) ListHiddenVertices(
	_ *pb.ListHiddenVerticesRequest, stream grpc.ServerStreamingServer[pb.ListHiddenVerticesResponse],
) error {
	q := snapshot.ExportQuery{Hidden: true}
	return s.export(stream, s.ids.codec(), q, func(enc *encoder, part snapshot.ExportPage, done float64) error {
		hidden := slices.DeleteFunc(part.Hidden, func(j graph.VertexJob) bool {
			return enc.VertexTypeDropped(j.Vertex.Type)
		})
		return sendInChunks(stream.Context(), enc, hidden, enc.encodeHiddenVertex, func(rows []*pb.HiddenVertex) error {
			return stream.Send(&pb.ListHiddenVerticesResponse{Vertices: rows, Done: done})
		})
	})
}

// export calls visit with each page of a snapshot. It reads the schema again for each page, because
// the snapshot may contain types that were added or dropped after the call started. first holds
// the schema with which q was decoded.
func (s *adminService) export(
	stream grpc.ServerStream, first schemaCodec, q snapshot.ExportQuery,
	visit func(*encoder, snapshot.ExportPage, float64) error,
) error {
	end, err := s.startScan()
	if err != nil {
		return err
	}
	defer end()

	started := false
	sent := derivedSet{}
	return s.backup.Export(stream.Context(), q, func(part snapshot.ExportPage, done float64) error {
		if !started { // The snapshot may be newer than this node's schema.
			if err := s.schemas.SyncSchema(stream.Context()); err != nil {
				return err
			}
		}

		sc := s.ids.codec()
		usesNames := q.Edges != 0 || q.Vertices != 0 || q.Owner.Type != 0
		if !started && usesNames && sc.CheckVersion(first.Version) != nil {
			return graph.ErrSchemaChanged
		}
		started = true

		if sent.hasOutdated(sc.Schema) {
			return graph.ErrSchemaChanged
		}

		isDropped := func(e snapshot.ExportedEdge) bool { return sc.EdgeTypeDropped(e.Type) }
		part.Edges = slices.DeleteFunc(part.Edges, isDropped)
		part.HiddenEdges = slices.DeleteFunc(part.HiddenEdges, isDropped)
		part.Counters = slices.DeleteFunc(part.Counters, func(c graph.CounterValue) bool {
			// A derived counter that is complete now may not have been when the snapshot was taken.
			t, m := c.Counter.Vertex.Type, c.Counter.Metric
			return sc.MetricDropped(t, m) || sc.IsIncomplete(t, m) || first.IsIncomplete(t, m)
		})
		sent.add(sc.Schema, part.Counters)

		return visit(s.ids.encoder(sc, 2*len(part.Edges)+len(part.Counters)), part, done)
	})
}

// A derivedSet holds the derived counters of which an export has sent rows. If one of them is then dropped or computed
// again, the export must fail, because it would omit the remaining rows and still look complete.
type derivedSet map[derivedKey]bool

type derivedKey struct {
	vertexType graph.VertexType
	metric     graph.Metric
}

func (set derivedSet) add(schema *graph.Schema, rows []graph.CounterValue) {
	for _, row := range rows {
		key := derivedKey{row.Counter.Vertex.Type, row.Counter.Metric}
		if def, ok := schema.MetricByID(key.vertexType, key.metric); ok && def.Derived {
			set[key] = true
		}
	}
}

func (set derivedSet) hasOutdated(schema *graph.Schema) bool {
	for key := range set {
		if schema.MetricDropped(key.vertexType, key.metric) || schema.IsIncomplete(key.vertexType, key.metric) {
			return true
		}
	}
	return false
}

// sendInChunks sends rows in messages of limited size. If there are no rows, it sends one empty
// message to report progress.
func sendInChunks[Row, Wire any](
	ctx context.Context, enc *encoder, rows []Row, encode func(Row) (Wire, error), send func([]Wire) error,
) error {
	for first := true; first || len(rows) > 0; first = false {
		out := make([]Wire, min(len(rows), exportMessageRows))
		for i := range out {
			var err error
			if out[i], err = encode(rows[i]); err != nil {
				return err
			}
		}

		if err := enc.flush(ctx); err != nil {
			return err
		}
		if err := send(out); err != nil {
			return err
		}
		rows = rows[len(out):]
	}
	return nil
}

func (sc schemaCodec) exportedType(t graph.EdgeType) (*graph.EdgeTypeDef, error) {
	def, ok := sc.EdgeTypeByID(t)
	if !ok {
		return nil, kv.Corruptionf("edge type %d is not in the schema", t)
	}
	return def, nil
}

func (enc *encoder) encodeExportedEdge(e snapshot.ExportedEdge) (*pb.Edge, error) {
	def, err := enc.exportedType(e.Type)
	if err != nil {
		return nil, err
	}
	out := &pb.Edge{
		Src:  enc.vertex(graph.Vertex{Type: def.From, ID: e.Src}),
		Type: def.Name,
		Dst:  enc.vertex(graph.Vertex{Type: def.To, ID: e.Dst}),
		Time: e.Time,
	}
	return out, setAttributes(out, e.Props)
}

func (enc *encoder) encodeHiddenVertex(j graph.VertexJob) (*pb.HiddenVertex, error) {
	out := &pb.HiddenVertex{Vertex: enc.vertex(j.Vertex)}
	if !j.Clearing && j.Caller != "" { // Otherwise a clear has replaced the job that hid the vertex.
		out.StartTime = j.StartTime
		out.Caller = j.Caller
	}
	return out, nil
}

func (enc *encoder) encodeExportedCounter(c graph.CounterValue, now int64) *pb.ExportedCounter {
	out := &pb.ExportedCounter{Value: c.Value, ExpireAt: c.ExpireAt}
	switch key := c.Counter.Key; {
	case key == "":
		out.Vertex = enc.vertex(c.Counter.Vertex)
		if def, ok := enc.MetricByID(c.Counter.Vertex.Type, c.Counter.Metric); ok {
			out.Metric = def.Name
		}
	case utf8.ValidString(key):
		out.Key = key
	default:
		out.BinaryKey = []byte(key)
	}

	switch ps := enc.PeriodsOf(c.Counter.Vertex.Type, c.Counter.Metric); {
	case c.Counter.Period != 0:
		out.PeriodStart = new(c.Counter.Period.Micros())
		out.PeriodEnd = new(ps.Next(c.Counter.Period).Micros())
	case ps != nil:
		out.PeriodsSince = new(ps.First(now).Micros())
	}
	return out
}
