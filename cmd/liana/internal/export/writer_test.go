package export

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/fieldtest"
)

// An export never drops an expiry, wherever the first one appears.
func TestEdgeWriterChoosesColumns(t *testing.T) {
	for before, want := range map[int]error{0: nil, lookaheadEdges - 1: nil, lookaheadEdges: ErrNeedsAllColumns} {
		var out strings.Builder
		w := NewEdgeWriter("csv", &out, false)
		for range before {
			if err := w.Write(new(lianav1.Edge)); err != nil {
				t.Fatal(err)
			}
		}
		err := errors.Join(w.Write(&lianav1.Edge{ExpireAt: 7}), w.Write(new(lianav1.Edge)), w.Flush())
		if !errors.Is(err, want) {
			t.Fatalf("after %d edges: got error %v, want %v", before, err, want)
		}
		text := "src,type,dst,time,properties,labels,expire_at\n" + strings.Repeat(":,,:,0,,,\n", before) +
			":,,:,0,,,7\n:,,:,0,,,\n"
		if want == nil && out.String() != text {
			t.Errorf("after %d edges: got %.200q", before, out.String())
		}
	}
}

func TestJSONLineOmitsEmptyAttributes(t *testing.T) {
	const start = `{"src":null,"type":"","dst":null,"time":"0","properties":{`
	for rest, e := range map[string]*lianav1.Edge{
		`}}`:                        {},
		`},"labels":["a"]}`:         {Labels: []string{"a"}},
		`},"expire_at":"7"}`:        {ExpireAt: 7},
		`"a":"]","expire_at":"0"}}`: {Properties: map[string]string{"a": "]", "expire_at": "0"}},
	} {
		var out strings.Builder
		if err := WriteJSONLine(&out, new(cli.JSONEncoder), e); err != nil || out.String() != start+rest+"\n" {
			t.Errorf("got %s, %v; want %s", &out, err, start+rest)
		}
	}
}

func TestEveryFieldIsExported(t *testing.T) {
	for _, format := range []string{"csv", "jsonl", "parquet"} {
		t.Run(format, func(t *testing.T) {
			checkFields(t, new(lianav1.Edge), func(w io.Writer) Writer[*lianav1.Edge] {
				return NewEdgeWriter(format, w, false)
			})
			checkFields(t, new(lianav1.ExportedCounter), func(w io.Writer) Writer[*lianav1.ExportedCounter] {
				return NewCounterWriter(format, w)
			})
		})
	}
}

// checkFields checks that a change to any field of a row changes the file.
func checkFields[Row proto.Message](t *testing.T, empty Row, newWriter func(io.Writer) Writer[Row]) {
	write := func(row Row) string {
		var out strings.Builder
		w := newWriter(&out)
		if err := errors.Join(w.Write(row), w.Flush()); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	row := fieldtest.Fill(empty)
	unchanged := write(row)
	if write(row) != unchanged {
		t.Fatalf("equal rows of the type %T give different files", row)
	}
	for _, path := range fieldtest.Paths(row.ProtoReflect().Descriptor()) {
		changed := proto.CloneOf(row)
		fieldtest.Change(changed, path)
		if write(changed) == unchanged {
			t.Errorf("the file lacks the field %s of %T", path, row)
		}
	}
}

func TestParquetHasEveryRowOfEveryBatch(t *testing.T) {
	for _, n := range []int{0, parquetBatchSize, 2*parquetBatchSize + 1} {
		var out bytes.Buffer
		w := NewEdgeWriter("parquet", &out, false)
		var want []ParquetEdge
		for i := range int64(n) {
			want = append(want, ParquetEdge{Time: i})
			if err := w.Write(&lianav1.Edge{Time: i}); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Flush(); err != nil {
			t.Fatal(err)
		}

		got, err := parquet.Read[ParquetEdge](bytes.NewReader(out.Bytes()), int64(out.Len()))
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("wrote %d rows, and read %d others with the error %v", n, len(got), err)
		}
	}
}
