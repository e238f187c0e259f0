package export

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/csv"
	"encoding/json"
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

var edgeLayout = layout[*lianav1.Edge, ParquetEdge]{
	header: strings.Split(EdgeColumns, ","),
	record: func(e *lianav1.Edge) []string {
		return []string{vertexField(e.GetSrc()), e.GetType(), vertexField(e.GetDst()),
			strconv.FormatInt(e.GetTime(), 10), cli.FormatProperties(e.GetProperties())}
	},
	columns: func(e *lianav1.Edge) ParquetEdge {
		return ParquetEdge{
			SrcType:    e.GetSrc().GetType(),
			SrcID:      e.GetSrc().GetId(),
			Type:       e.GetType(),
			DstType:    e.GetDst().GetType(),
			DstID:      e.GetDst().GetId(),
			Time:       e.GetTime(),
			Properties: cli.FormatProperties(e.GetProperties()),
		}
	},
}

type parquetFullEdge struct {
	ParquetEdge
	Labels   string     `parquet:"labels,optional,json"`
	ExpireAt *time.Time `parquet:"expire_at,optional,timestamp(microsecond)"`
}

var fullEdgeLayout = layout[*lianav1.Edge, parquetFullEdge]{
	header: strings.Split(EdgeColumns+","+AttributeColumns, ","),
	record: func(e *lianav1.Edge) []string {
		return append(edgeLayout.record(e), FormatLabels(e.GetLabels()), timeField(e.GetExpireAt()))
	},
	columns: func(e *lianav1.Edge) parquetFullEdge {
		return parquetFullEdge{edgeLayout.columns(e), FormatLabels(e.GetLabels()), timeColumn(e.GetExpireAt())}
	},
}

// FormatLabels returns a JSON array that has only printable characters, or "" if there are no labels.
func FormatLabels(labels []string) string {
	if len(labels) == 0 {
		return ""
	}
	text, _ := json.Marshal(labels) // Encoding strings cannot fail.
	return cli.EscapeUnprintable(string(text))
}

func timeField(micros int64) string {
	if micros == 0 {
		return ""
	}
	return strconv.FormatInt(micros, 10)
}

func timeColumn(micros int64) *time.Time {
	if micros == 0 {
		return nil
	}
	return new(time.UnixMicro(micros).UTC())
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

	PeriodStart  *time.Time `parquet:"period_start,optional,timestamp(microsecond)"`
	PeriodEnd    *time.Time `parquet:"period_end,optional,timestamp(microsecond)"`
	PeriodsSince *time.Time `parquet:"periods_since,optional,timestamp(microsecond)"`
}

var counterLayout = layout[*lianav1.ExportedCounter, ParquetCounter]{
	header: strings.Split(CounterColumns+","+PeriodColumns+","+ExactKeyColumn, ","),
	record: func(c *lianav1.ExportedCounter) []string {
		key, exactKey := keyFields(c.GetKey() + string(c.GetBinaryKey()))
		out := []string{
			"", c.GetMetric(), key, strconv.FormatInt(c.GetValue(), 10), timeField(c.GetExpireAt()),
			timeField(c.GetPeriodStart()), timeField(c.GetPeriodEnd()), timeField(c.GetPeriodsSince()), exactKey,
		}
		if c.GetVertex() != nil {
			out[0] = vertexField(c.GetVertex())
		}
		return out
	},
	columns: func(c *lianav1.ExportedCounter) ParquetCounter {
		return ParquetCounter{
			VertexType: c.GetVertex().GetType(),
			VertexID:   c.GetVertex().GetId(),
			Metric:     c.GetMetric(),
			Key:        c.GetKey(),
			BinaryKey:  c.GetBinaryKey(),
			Value:      c.GetValue(),
			ExpireAt:   timeColumn(c.GetExpireAt()),

			PeriodStart:  timeColumn(c.GetPeriodStart()),
			PeriodEnd:    timeColumn(c.GetPeriodEnd()),
			PeriodsSince: timeColumn(c.GetPeriodsSince()),
		}
	},
}

// keyFields returns the cells of a key. The second one is no formula either, because the base64 of a text that starts
// with an ASCII character starts with a letter.
func keyFields(key string) (cell, exact string) {
	cell = TextCell(key)
	if cell != key {
		exact = base64.StdEncoding.EncodeToString([]byte(key))
	}
	return cell, exact
}

// Writer writes rows to a buffer. Call Flush once at the end; some errors appear only then.
type Writer[Row any] struct {
	Write func(Row) error
	Flush func() error
}

// ErrNeedsAllColumns means that an export without AttributeColumns reached an edge that needs them.
var ErrNeedsAllColumns = errors.New("an edge has an expiry or labels, but the export has no columns for them; " +
	"repeat the export with --all-columns")

// lookaheadEdges is the number of edges that an edge writer holds back before it chooses its columns.
const lookaheadEdges = 10_000

// NewEdgeWriter returns a Writer for edges. The format is "csv", "jsonl" or "parquet". The output has
// AttributeColumns if allColumns is true, or if one of the first edges needs them. The schema alone cannot
// decide that, because an edge of any type may have an expiry.
func NewEdgeWriter(format string, w io.Writer, allColumns bool) Writer[*lianav1.Edge] {
	if allColumns || format == "jsonl" {
		return newRowWriter(format, w, fullEdgeLayout)
	}

	var out Writer[*lianav1.Edge]
	var held []*lianav1.Edge
	start := func() (err error) {
		if allColumns {
			out = newRowWriter(format, w, fullEdgeLayout)
		} else {
			out = newRowWriter(format, w, edgeLayout)
		}
		for ; len(held) > 0 && err == nil; held = held[1:] {
			err = out.Write(held[0])
		}
		return err
	}

	return Writer[*lianav1.Edge]{
		Write: func(e *lianav1.Edge) error {
			switch needsAll := len(e.GetLabels()) > 0 || e.GetExpireAt() != 0; {
			case out.Write == nil:
				held = append(held, e)
				allColumns = needsAll
				if needsAll || len(held) == lookaheadEdges {
					return start()
				}
				return nil
			case needsAll && !allColumns:
				return ErrNeedsAllColumns
			}
			return out.Write(e)
		},
		Flush: func() error {
			if out.Write == nil {
				if err := start(); err != nil {
					return err
				}
			}
			return out.Flush()
		},
	}
}

// WriteJSONLine writes m as the encoder does, but omits the labels and expiry of an edge or a change if
// they are empty. Most edge types have neither.
func WriteJSONLine(w io.Writer, encoder *cli.JSONEncoder, m proto.Message) error {
	line, err := encoder.Marshal(m)
	if err != nil {
		return err
	}

	// No pattern can match inside a string or a map of properties, because each has an unescaped quote next
	// to a bracket.
	line = replaceInPlace(line, `],"expire_at":"0"`, "]")
	line = replaceInPlace(line, `,"labels":[]`, "")
	line = replaceInPlace(line, `,"old_labels":[]`, "")
	_, err = w.Write(append(line, '\n'))
	return err
}

// replaceInPlace replaces the first occurrence of old in text with a shorter string.
func replaceInPlace(text []byte, old, shorter string) []byte {
	before, after, found := bytes.Cut(text, []byte(old))
	if !found {
		return text
	}
	return append(append(before, shorter...), after...)
}

// NewCounterWriter is like NewEdgeWriter, but for counters.
func NewCounterWriter(format string, w io.Writer) Writer[*lianav1.ExportedCounter] {
	return newRowWriter(format, w, counterLayout)
}

func newRowWriter[Row proto.Message, Columns any](format string, w io.Writer, l layout[Row, Columns]) Writer[Row] {
	if format == "parquet" {
		return newParquetWriter(w, l.columns)
	}

	if format == "jsonl" {
		buffered := bufio.NewWriterSize(w, 1<<16)
		encoder := new(cli.JSONEncoder)
		write := func(r Row) error { return WriteJSONLine(buffered, encoder, r) }
		return Writer[Row]{Flush: buffered.Flush, Write: write}
	}
	return newCSVWriter(w, l.header, l.record)
}

const (
	// rowGroupSize is the number of rows per Parquet row group. It bounds memory use.
	rowGroupSize = 100_000
	// parquetBatchSize is the number of rows that the library gets at once. Each call has a cost for every column.
	parquetBatchSize = 256
)

func newParquetWriter[Row, Columns any](w io.Writer, columns func(Row) Columns) Writer[Row] {
	file := parquet.NewGenericWriter[Columns](w, parquet.Compression(new(snappy.Codec)),
		parquet.MaxRowsPerRowGroup(rowGroupSize))

	var batch []Columns
	writeBatch := func() error {
		_, err := file.Write(batch)
		batch = batch[:0]
		return err
	}

	return Writer[Row]{
		Write: func(r Row) error {
			batch = append(batch, columns(r))
			if len(batch) < parquetBatchSize {
				return nil
			}
			return writeBatch()
		},
		Flush: func() error {
			if err := writeBatch(); err != nil {
				return err
			}
			return file.Close()
		},
	}
}

func newCSVWriter[Row any](w io.Writer, header []string, record func(Row) []string) Writer[Row] {
	buffered := bufio.NewWriterSize(w, 1<<16)
	table := csv.NewWriter(buffered)
	_ = table.Write(header) // Flush reports any error.
	return Writer[Row]{
		Write: func(r Row) error { return table.Write(record(r)) },
		Flush: func() error {
			table.Flush()
			return errors.Join(table.Error(), buffered.Flush())
		},
	}
}
