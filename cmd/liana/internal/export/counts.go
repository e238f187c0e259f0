package export

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"strconv"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress/snappy"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// VertexIDColumn is the first column of an export of vertices.
const VertexIDColumn = "vertex_id"

// Vertices calls fn with the counts and metrics of each vertex, and returns the number of vertices. It ignores
// the filter.
func (r Reader) Vertices(
	ctx context.Context, req *lianav1.ExportVerticesRequest, fn func(*lianav1.ExportedVertex) error,
) (uint64, error) {
	sink := rowSink[*lianav1.ExportedVertex]{fn: fn, bar: r.Console.NewProgress("vertices")}
	defer sink.bar.Clear()

	err := cli.Receive(ctx, r.stallTimeout(), r.Admin.ExportVertices, req,
		func(resp *lianav1.ExportVerticesResponse) error { return sink.add(resp.GetVertices(), resp.GetDone()) })
	return sink.count, err
}

// NewVertexWriter is like NewEdgeWriter, but for vertices. columns has a distinct name for each of their values.
func NewVertexWriter(format string, w io.Writer, columns []string) Writer[*lianav1.ExportedVertex] {
	switch format {
	case "parquet":
		return newParquetVertexWriter(w, columns)
	case "jsonl":
		return newJSONVertexWriter(w, columns)
	}
	return newCSVWriter(w, append([]string{VertexIDColumn}, columns...), vertexRecord)
}

func vertexRecord(v *lianav1.ExportedVertex) []string {
	record := []string{TextCell(v.GetId())}
	for _, value := range v.GetValues() {
		record = append(record, strconv.FormatInt(value, 10))
	}
	return record
}

func newJSONVertexWriter(w io.Writer, columns []string) Writer[*lianav1.ExportedVertex] {
	buffered := bufio.NewWriterSize(w, 1<<16)
	encoder := json.NewEncoder(buffered)
	encoder.SetEscapeHTML(false)

	return Writer[*lianav1.ExportedVertex]{
		Write: vertexStructs(columns, encoder.Encode),
		Flush: buffered.Flush,
	}
}

func newParquetVertexWriter(w io.Writer, columns []string) Writer[*lianav1.ExportedVertex] {
	schema := parquet.SchemaOf(reflect.New(vertexStruct(columns)).Interface())
	file := parquet.NewWriter(w, schema, parquet.Compression(new(snappy.Codec)),
		parquet.MaxRowsPerRowGroup(rowGroupSize))

	return Writer[*lianav1.ExportedVertex]{
		Write: vertexStructs(columns, file.Write),
		Flush: file.Close,
	}
}

// vertexStruct returns a struct type with one field for each column. Unlike a map, it keeps their order.
func vertexStruct(columns []string) reflect.Type {
	var fields []reflect.StructField
	for i, name := range append([]string{VertexIDColumn}, columns...) {
		fields = append(fields, reflect.StructField{
			Name: fmt.Sprint("Column", i),
			Type: reflect.TypeFor[int64](),
			Tag:  reflect.StructTag(fmt.Sprintf("json:%q parquet:%q", name, name)),
		})
	}
	fields[0].Type = reflect.TypeFor[string]()
	return reflect.StructOf(fields)
}

// vertexStructs returns a function that passes a vertex to write as a pointer to a vertexStruct.
func vertexStructs(columns []string, write func(any) error) func(*lianav1.ExportedVertex) error {
	rowType := vertexStruct(columns)
	return func(v *lianav1.ExportedVertex) error {
		if len(v.GetValues()) != len(columns) {
			return fmt.Errorf("the server returned %d values for %d columns", len(v.GetValues()), len(columns))
		}

		row := reflect.New(rowType)
		row.Elem().Field(0).SetString(v.GetId())
		for i, value := range v.GetValues() {
			row.Elem().Field(1 + i).SetInt(value)
		}
		return write(row.Interface())
	}
}
