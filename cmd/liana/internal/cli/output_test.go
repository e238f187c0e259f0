package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// writeLog records each write, and fails it with err.
type writeLog struct {
	writes []string
	err    error
}

func (l *writeLog) Write(p []byte) (int, error) {
	l.writes = append(l.writes, string(p))
	return len(p), l.err
}

func TestTableIsWrittenAtOnce(t *testing.T) {
	var want strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&want, "%-5dx\n", i)
	}
	fill := func(w io.Writer) {
		for i := range 1000 {
			fmt.Fprintf(w, "%d\tx\n", i)
		}
	}

	var out writeLog
	if err := (Printer{W: &out}).Table(fill); err != nil || len(out.writes) != 1 || out.writes[0] != want.String() {
		t.Errorf("got %d writes and the error %v, want one write of the aligned table", len(out.writes), err)
	}

	out.err = io.ErrClosedPipe
	if err := (Printer{W: &out}).Table(fill); !errors.Is(err, out.err) {
		t.Errorf("got the error %v, want %v", err, out.err)
	}
}

func TestLineBufferWritesWholeLines(t *testing.T) {
	var out writeLog
	var want strings.Builder
	lines := NewLineBuffer(&out)
	for i := range 1000 {
		length := 90 + i%10
		if i == 500 {
			length = 3 * atomicPipeBytes
		}
		fmt.Fprintln(io.MultiWriter(lines, &want), strings.Repeat("x", length))
	}
	if err := lines.Flush(); err != nil || strings.Join(out.writes, "") != want.String() {
		t.Fatalf("the output differs from the input, or Flush failed: %v", err)
	}

	if len(out.writes) > 30 {
		t.Errorf("got %d writes, want at most 30", len(out.writes))
	}
	for i, text := range out.writes {
		isAtomic := len(text) <= atomicPipeBytes || strings.Count(text, "\n") == 1
		if !strings.HasSuffix(text, "\n") || !isAtomic {
			t.Errorf("write %d has %d bytes, and could leave a partial line", i, len(text))
		}
	}
}

func TestMarshalJSONHasOnlyPrintableCharacters(t *testing.T) {
	for id, want := range map[string]string{"a~": "a~", "\x7f": `\u007f`, "赞\u009b\n": `赞\u009b\n`} {
		got, err := MarshalJSON(&lianav1.Vertex{Id: id})
		if want := `{"type":"","id":"` + want + `"}`; err != nil || string(got) != want {
			t.Errorf("got %s and the error %v, want %s", got, err, want)
		}
	}
}
