package export

import (
	"bufio"
	"encoding/csv"
	"errors"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress/snappy"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// layout defines the CSV and Parquet representations of a row type.
type layout[Row proto.Message, Columns any] struct {
	header  []string
	record  func(Row) []string
	columns func(Row) Columns
}

// vertexField formats v as type:id. The ID is not escaped, because CSV quoting preserves it.
func vertexField(v *lianav1.Vertex) string { return v.GetType() + ":" + v.GetId() }

// ParquetEdge is the Parquet schema of an edge. IDs are strings, as in the API, because one column
// can hold the IDs of several vertex types.
type ParquetEdge struct {
	SrcType    string `parquet:"src_type,dict"`
	SrcID      string `parquet:"src_id"`
	Type       string `parquet:"type,dict"`
	DstType    string `parquet:"dst_type,dict"`
	DstID      string `parquet:"dst_id"`
	Time       int64  `parquet:"time,timestamp(microsecond)"`
	Properties string `parquet:"properties,optional,json"`
}

// EdgeColumns is the CSV header of an edge export. It is also a valid --columns value for an import.
const EdgeColumns = "src,type,dst,time,properties"

var edgeLayout = layout[*lianav1.Edge, ParquetEdge]{
	header: strings.Split(EdgeColumns, ","),
	record: func(e *lianav1.Edge) []string {
		return []string{vertexField(e.GetSrc()), e.GetType(), vertexField(e.GetDst()),
			strconv.FormatInt(e.GetTime(), 10), cli.FormatProperties(e.GetProperties())}
	},
	columns: func(e *lianav1.Edge) ParquetEdge {
		return ParquetEdge{
			SrcType: e.GetSrc().GetType(), SrcID: e.GetSrc().GetId(), Type: e.GetType(),
			DstType: e.GetDst().GetType(), DstID: e.GetDst().GetId(), Time: e.GetTime(),
			Properties: cli.FormatProperties(e.GetProperties()),
		}
	},
}

// ParquetCounter is the Parquet schema of a counter. A row has either a vertex and metric, or a
// key.
type ParquetCounter struct {
	VertexType string     `parquet:"vertex_type,optional,dict"`
	VertexID   string     `parquet:"vertex_id,optional"`
	Metric     string     `parquet:"metric,optional,dict"`
	Key        string     `parquet:"key,optional"`
	BinaryKey  []byte     `parquet:"binary_key,optional"`
	Value      int64      `parquet:"value"`
	ExpireAt   *time.Time `parquet:"expire_at,optional,timestamp(microsecond)"`
}

// CounterColumns is the CSV header of a counter export.
const CounterColumns = "vertex,metric,key,value,expire_at"

var counterLayout = layout[*lianav1.ExportedCounter, ParquetCounter]{
	header: strings.Split(CounterColumns, ","),
	record: func(c *lianav1.ExportedCounter) []string {
		out := []string{
			"", c.GetMetric(), c.GetKey() + string(c.GetBinaryKey()), strconv.FormatInt(c.GetValue(), 10), "",
		}
		if c.GetVertex() != nil {
			out[0] = vertexField(c.GetVertex())
		}
		if c.GetExpireAt() != 0 {
			out[4] = strconv.FormatInt(c.GetExpireAt(), 10)
		}
		return out
	},
	columns: func(c *lianav1.ExportedCounter) ParquetCounter {
		out := ParquetCounter{
			VertexType: c.GetVertex().GetType(), VertexID: c.GetVertex().GetId(), Metric: c.GetMetric(),
			Key: c.GetKey(), BinaryKey: c.GetBinaryKey(), Value: c.GetValue(),
		}
		if c.GetExpireAt() != 0 {
			at := time.UnixMicro(c.GetExpireAt()).UTC()
			out.ExpireAt = &at
		}
		return out
	},
}

// Writer writes rows to a buffer. Call Flush once at the end; some errors appear only then.
type Writer[Row any] struct {
	Write func(Row) error
	Flush func() error
}

// NewEdgeWriter returns a Writer for edges. The format is "csv", "jsonl" or "parquet".
func NewEdgeWriter(format string, w io.Writer) Writer[*lianav1.Edge] {
	return newRowWriter(format, w, edgeLayout)
}

// NewCounterWriter is like NewEdgeWriter, but for counters.
func NewCounterWriter(format string, w io.Writer) Writer[*lianav1.ExportedCounter] {
	return newRowWriter(format, w, counterLayout)
}

// rowGroupSize is the number of rows per Parquet row group. It bounds memory use.
const rowGroupSize = 100_000

func newRowWriter[Row proto.Message, Columns any](format string, w io.Writer, l layout[Row, Columns]) Writer[Row] {
	if format == "parquet" {
		file := parquet.NewGenericWriter[Columns](w, parquet.Compression(new(snappy.Codec)),
			parquet.MaxRowsPerRowGroup(rowGroupSize))
		return Writer[Row]{Flush: file.Close, Write: func(r Row) error {
			_, err := file.Write([]Columns{l.columns(r)})
			return err
		}}
	}
	buffered := bufio.NewWriterSize(w, 1<<16)
	if format == "jsonl" {
		return Writer[Row]{Flush: buffered.Flush, Write: func(r Row) error {
			text, err := cli.MarshalJSON(r)
			if err == nil {
				_, err = buffered.Write(append(text, '\n'))
			}
			return err
		}}
	}
	table := csv.NewWriter(buffered)
	_ = table.Write(l.header) // Flush reports any error.
	return Writer[Row]{Write: func(r Row) error { return table.Write(l.record(r)) }, Flush: func() error {
		table.Flush()
		return errors.Join(table.Error(), buffered.Flush())
	}}
}
