package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// fakeCluster has a schema in which users like notes.
type fakeCluster struct {
	lianav1.AdminClient
	lianav1.GraphClient
	ids string
}

func (c fakeCluster) GetSchema(
	context.Context, *lianav1.GetSchemaRequest, ...grpc.CallOption,
) (*lianav1.GetSchemaResponse, error) {
	const schema = "vertices: [{name: user, ids: %s}, {name: note, ids: %[1]s}]\n" +
		"edges: [{name: like, from: user, to: note}]"
	return &lianav1.GetSchemaResponse{Yaml: fmt.Sprintf(schema, c.ids)}, nil
}

func (fakeCluster) HasEdge(
	context.Context, *lianav1.HasEdgeRequest, ...grpc.CallOption,
) (*lianav1.HasEdgeResponse, error) {
	return new(lianav1.HasEdgeResponse), nil
}

// newTestBatcher returns a batcher for a file with the columns src,dst,-,time_s. ids is the kind of its IDs.
func newTestBatcher(t testing.TB, file io.Reader, delimiter string, batchRows int, ids string) *batcher {
	t.Helper()
	opts := datasource.EdgeFileOptions{Mapping: datasource.Mapping{Type: "like", From: "user", To: "note"}}
	opts.Columns, opts.Delimiter = "src,dst,-,time_s", delimiter
	opts.IgnoreColumns = []string{"3"}
	source, err := datasource.OpenEdgeFile("-", file, opts, t.Logf)
	if err != nil {
		t.Fatal(err)
	}

	cluster := fakeCluster{ids: ids}
	target := datasource.Target{Admin: cluster, Graph: cluster}
	if _, err := datasource.Prepare(t.Context(), source, target, "", batchRows); err != nil {
		t.Fatal(err)
	}
	rows, err := source.Rows(t.Context(), nil, batchRows)
	if err != nil {
		t.Fatal(err)
	}
	return &batcher{rows: rows, batchRows: batchRows}
}

// repeatReader generates n copies of a row without holding them in memory.
type repeatReader struct {
	row  string
	n    int
	left string
}

func (r *repeatReader) Read(p []byte) (int, error) {
	if r.left == "" {
		if r.n == 0 {
			return 0, io.EOF
		}
		r.n--
		r.left = r.row
	}
	n := copy(p, r.left)
	r.left = r.left[n:]
	return n, nil
}

func TestBatcherSplitsRows(t *testing.T) {
	const n = 2500
	source := newTestBatcher(t, &repeatReader{row: "1::0104257::8::1364690142\n", n: n}, "::", 1000, "integer")
	var sizes []int
	for {
		b, err := source.Next(t.Context())
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		sizes = append(sizes, len(b.Mutations))
		last := b.RowNumbers[len(b.RowNumbers)-1]
		if b.Rows != uint64(len(b.Mutations)) || b.LastRow != last ||
			!strings.Contains(string(b.Bookmark), fmt.Sprintf(`"line":%d}`, last)) {
			t.Errorf("%d rows, %d mutations, at %s", b.Rows, len(b.Mutations), b.Bookmark)
		}
	}
	if len(sizes) != 3 || sizes[0] != 1000 || sizes[2] != 500 {
		t.Errorf("got %d", sizes)
	}
}

func BenchmarkBatcher(b *testing.B) {
	for name, row := range map[string]string{
		"plain":  "12345::1074638::7::1365029107\n",
		"csv":    "12345,1074638,7,1365029107\n",
		"quoted": "\"12345\",\"1074638\",\"7\",\"1365029107\"\n",
	} {
		delimiter := ","
		if strings.Contains(row, "::") {
			delimiter = "::"
		}
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			source := newTestBatcher(b, &repeatReader{row: row, n: b.N}, delimiter, 1000, "integer")
			for {
				if _, err := source.Next(b.Context()); err != nil {
					break
				}
			}
		})
	}
}

func TestBatchWithLongIDsFitsMessageLimit(t *testing.T) {
	id := strings.Repeat("x", 256)
	source := newTestBatcher(t, &repeatReader{row: id + "," + id + ",,1364690142\n", n: 10_000}, ",", 10_000, "string")
	b, err := source.Next(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if size := proto.Size(&lianav1.MutateEdgesRequest{Mutations: b.Mutations}); size == 0 || size > 2<<20 {
		t.Errorf("the batch has %d bytes, want about 1 MiB", size)
	}
}
