package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"text/tabwriter"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Printer is the one place through which results reach stdout: a table for
// people, or one JSON document for machines.
type Printer struct {
	W    io.Writer
	JSON bool
}

// Message prints an answer: as JSON, or by table, which writes cells separated by tabs.
func (p Printer) Message(m proto.Message, table func(w io.Writer)) error {
	if !p.JSON {
		return p.Table(table)
	}
	text, err := MarshalJSON(m)
	if err != nil {
		return err
	}
	return p.writeJSON(text)
}

// Value is message for results that are not messages of the API.
func (p Printer) Value(v any, table func(w io.Writer)) error {
	if !p.JSON {
		return p.Table(table)
	}
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("writing JSON: %w", err)
	}
	return p.writeJSON(text)
}

func (p Printer) Table(fill func(w io.Writer)) error {
	tw := tabwriter.NewWriter(p.W, 0, 4, 2, ' ', 0)
	fill(tw)
	if err := tw.Flush(); err != nil {
		return fmt.Errorf("writing output: %w", err)
	}
	return nil
}

func (p Printer) writeJSON(text []byte) error {
	var indented bytes.Buffer
	if err := json.Indent(&indented, text, "", "  "); err != nil {
		return fmt.Errorf("writing JSON: %w", err)
	}
	indented.WriteByte('\n')
	if _, err := p.W.Write(indented.Bytes()); err != nil {
		return fmt.Errorf("writing output: %w", err)
	}
	return nil
}

// MarshalJSON is the compact protojson form of m, with the names of the .proto
// files and with empty fields. protojson varies its white space on purpose;
// compacting makes the output the same each time.
func MarshalJSON(m proto.Message) ([]byte, error) {
	text, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("writing JSON: %w", err)
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, text); err != nil {
		return nil, fmt.Errorf("writing JSON: %w", err)
	}
	return compact.Bytes(), nil
}

func FormatVertex(v *lianav1.Vertex) string {
	return v.GetType() + ":" + strconv.FormatUint(v.GetId(), 10)
}

// FormatTime writes microseconds since 1970 as RFC 3339 in UTC.
func FormatTime(micros int64) string {
	return time.UnixMicro(micros).UTC().Format("2006-01-02T15:04:05.999999Z07:00")
}

// FormatProperties is a JSON object with sorted names, or nothing where there are none.
func FormatProperties(properties map[string]string) string {
	if len(properties) == 0 {
		return ""
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(properties) // a map of strings into memory cannot fail
	return string(bytes.TrimSpace(text.Bytes()))
}

func FormatCounter(ref *lianav1.CounterRef) string {
	if ref.GetVertex() == nil {
		return ref.GetKey()
	}
	return FormatVertex(ref.GetVertex()) + " " + ref.GetMetric()
}
