package api

import (
	"fmt"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// maxExportColumns keeps a message of exportMessageRows vertices below gRPC's 4 MiB limit.
const maxExportColumns = 256

func (s *adminService) ExportVertices(
	req *pb.ExportVerticesRequest, stream grpc.ServerStreamingServer[pb.ExportVerticesResponse],
) error {
	first := s.ids.codec()
	table, err := first.decodeVertexTable(req)
	if err != nil {
		return err
	}

	q := snapshot.ExportQuery{Vertices: table.vertexType, Labeled: table.labeled}
	return s.export(stream, first, q, func(enc *encoder, part snapshot.ExportPage, done float64) error {
		if enc.VertexTypeDropped(table.vertexType) { // Its string IDs can no longer be looked up.
			return graph.ErrSchemaChanged
		}

		if err := table.checkSumsFit(enc.Schema, part); err != nil {
			return err
		}

		encode := func(row vertexRow) (*pb.ExportedVertex, error) {
			out := &pb.ExportedVertex{Values: row.values}
			enc.setID(&out.Id, graph.Vertex{Type: table.vertexType, ID: row.id})
			return out, nil
		}
		return sendInChunks(stream.Context(), enc, table.add(part), encode, func(rows []*pb.ExportedVertex) error {
			return stream.Send(&pb.ExportVerticesResponse{Vertices: rows, Done: done})
		})
	})
}

// vertexTable combines the values in the pages of an export into one row for each vertex.
type vertexTable struct {
	vertexType graph.VertexType
	width      int
	// columns lists the columns that include a value. The ID and the Value of each key are 0.
	columns map[snapshot.ExportedValue][]int
	labeled []snapshot.ExportedValue // the keys of columns that have a label
	// unfinished is the last row of the previous page, if the next page may continue it.
	unfinished []vertexRow
}

type vertexRow struct {
	id     uint64
	values []int64
}

func (sc schemaCodec) decodeVertexTable(req *pb.ExportVerticesRequest) (*vertexTable, error) {
	vertexType, err := sc.decodeVertexType("vertex_type", req.GetVertexType())
	if err != nil {
		return nil, err
	}

	t := &vertexTable{
		vertexType: vertexType,
		width:      len(req.GetCounts()) + len(req.GetMetrics()),
		columns:    map[snapshot.ExportedValue][]int{},
	}
	if t.width == 0 || t.width > maxExportColumns {
		return nil, graph.Invalidf("counts", fmt.Sprintf("1 to %d counts and metrics in total", maxExportColumns),
			"the request has %d", t.width)
	}

	for i, count := range req.GetCounts() {
		if err := t.addCountColumn(sc, i, count); err != nil {
			return nil, err
		}
	}

	for i, name := range req.GetMetrics() {
		metric, err := sc.decodeMetric(elementPath("metrics", i), vertexType, name)
		if err != nil {
			return nil, err
		}
		if err := sc.CheckComplete(vertexType, metric); err != nil {
			return nil, err
		}

		key := snapshot.ExportedValue{Metric: metric}
		t.columns[key] = append(t.columns[key], len(req.GetCounts())+i)
	}
	return t, nil
}

// addCountColumn makes a column the sum of the lengths of its lists. There is one for each destination type.
func (t *vertexTable) addCountColumn(sc schemaCodec, column int, count *pb.ExportedCount) error {
	k, err := sc.decodeListKind(count)
	if err != nil {
		return graph.PrefixField(elementPath("counts", column), err)
	}
	variants, err := sc.SelectVariants(k.def, t.vertexType, k.dir, k.neighbor)
	if err != nil {
		return fieldMap{"vertex.type", elementPath("counts", column)}.rename(err)
	}

	for _, variant := range variants {
		key := snapshot.ExportedValue{Type: variant.ID, Dir: k.dir, Label: k.label}
		if variant.Symmetric {
			key.Dir = graph.Out
		}
		if key.Label != "" && t.columns[key] == nil {
			t.labeled = append(t.labeled, key)
		}
		t.columns[key] = append(t.columns[key], column)
	}
	return nil
}

// checkSumsFit returns an error if a page has a value of a column that is a derived counter and does not fit.
func (t *vertexTable) checkSumsFit(schema *graph.Schema, part snapshot.ExportPage) error {
	for _, v := range part.Values {
		c := graph.CounterRef{Vertex: graph.Vertex{Type: t.vertexType, ID: v.ID}, Metric: v.Metric}
		err := schema.CheckFits(&c, v.Value)
		if err != nil && t.columns[snapshot.ExportedValue{Metric: v.Metric}] != nil {
			return err
		}
	}
	return nil
}

// add returns the rows that a page completes. It omits the vertices whose values are all 0.
func (t *vertexTable) add(part snapshot.ExportPage) []vertexRow {
	rows := t.unfinished
	t.unfinished = nil

	for _, v := range part.Values {
		columns := t.columns[snapshot.ExportedValue{Type: v.Type, Dir: v.Dir, Label: v.Label, Metric: v.Metric}]
		if len(columns) == 0 || v.Value == 0 {
			continue
		}

		if len(rows) == 0 || rows[len(rows)-1].id != v.ID {
			rows = append(rows, vertexRow{id: v.ID, values: make([]int64, t.width)})
		}
		for _, column := range columns {
			rows[len(rows)-1].values[column] += v.Value
		}
	}

	if part.Done || len(rows) == 0 {
		return rows
	}
	last := len(rows) - 1
	t.unfinished = []vertexRow{rows[last]}
	return rows[:last]
}
