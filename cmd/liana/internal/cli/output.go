package cli

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/wirejson"
)

// Printer writes the result of a command, either as a table or as one JSON document.
type Printer struct {
	W    io.Writer
	JSON bool
}

// Message prints m as JSON if p.JSON is set. Otherwise it calls the table function and prints that
// function's tab-separated output in aligned columns.
func (p Printer) Message(m proto.Message, table func(w io.Writer)) error {
	return p.Value(ProtoJSON[proto.Message]{m}, table)
}

// Messagef is like Message, but formats the table as fmt.Printf does.
func (p Printer) Messagef(m proto.Message, format string, args ...any) error {
	return p.Message(m, func(w io.Writer) { fmt.Fprintf(w, format, args...) })
}

// ProtoJSON wraps a protobuf message so that encoding/json encodes it with this package's MarshalJSON.
type ProtoJSON[M proto.Message] struct{ Msg M }

// MarshalJSON implements json.Marshaler.
func (p ProtoJSON[M]) MarshalJSON() ([]byte, error) { return MarshalJSON(p.Msg) }

// Value is like Message, but for results that are not protobuf messages.
func (p Printer) Value(v any, table func(w io.Writer)) error {
	if !p.JSON {
		return p.Table(table)
	}
	encoder := json.NewEncoder(&escapingWriter{w: p.W})
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return fmt.Errorf("writing output: %w", err)
	}
	return nil
}

// tableBufferBytes is the size of the writes of a long table.
const tableBufferBytes = 64 << 10

// Table aligns and prints the tab-separated cells that fill writes.
func (p Printer) Table(fill func(w io.Writer)) error {
	buffered := bufio.NewWriterSize(p.W, tableBufferBytes) // A tabwriter writes each cell and each padding separately.
	tw := tabwriter.NewWriter(buffered, 0, 4, 2, ' ', 0)
	fill(tw)

	err := tw.Flush()
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		return fmt.Errorf("writing output: %w", err)
	}
	return nil
}

// MarshalJSON encodes m as compact JSON with the field names of the .proto files, including empty fields. The
// result has only printable characters.
func MarshalJSON(m proto.Message) ([]byte, error) { return new(JSONEncoder).Marshal(m) }

// A JSONEncoder is faster than MarshalJSON for a series of messages. The zero value is ready to use.
type JSONEncoder struct{ encoder wirejson.Encoder }

// Marshal is like MarshalJSON.
func (e *JSONEncoder) Marshal(m proto.Message) ([]byte, error) {
	text, err := e.encoder.Append(nil, m, wirejson.Options{Nulls: true})
	if err != nil {
		return nil, fmt.Errorf("writing JSON: %w", err)
	}
	if isPrintableASCII(text) {
		return text, nil
	}
	return []byte(EscapeUnprintable(string(text))), nil
}

// FormatVertex formats v for display as type:id, such as "user:42". It applies Escape to the ID.
func FormatVertex(v *lianav1.Vertex) string {
	return v.GetType() + ":" + Escape(v.GetId())
}

// FormatEdge formats the vertices and the type of e for display, such as "user:42 like note:7".
func FormatEdge(e *lianav1.Edge) string {
	return FormatVertex(e.GetSrc()) + " " + Escape(e.GetType()) + " " + FormatVertex(e.GetDst())
}

// Escape quotes text if the raw text could break a table's layout, send control codes to the terminal or be
// mistaken for another value. It is needed for vertex IDs and counter keys, which are untrusted.
func Escape(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) || !utf8.ValidString(text) ||
		strings.HasPrefix(text, `"`) || strings.TrimSpace(text) != text {
		return strconv.Quote(text)
	}
	return text
}

// Plural formats a count with a noun that has a regular plural, such as "1 row" or "2 rows".
func Plural[N int | int32 | int64 | uint32 | uint64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// FormatTime formats microseconds since 1970 as RFC 3339 in UTC.
func FormatTime(micros int64) string { return FormatTimeIn(micros, graph.Calendar{}) }

// FormatTimeIn is like FormatTime, but in the time zone of a calendar.
func FormatTimeIn(micros int64, calendar graph.Calendar) string {
	return calendar.Local(micros).Format("2006-01-02T15:04:05.999999Z07:00")
}

// FormatProperties returns a JSON object with sorted keys and only printable characters, or "" if there are no
// properties.
func FormatProperties(properties map[string]string) string {
	if len(properties) == 0 {
		return ""
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(properties) // Encoding strings into a buffer cannot fail.
	return EscapeUnprintable(strings.TrimSpace(text.String()))
}

// FormatCounter formats a counter's key, or its vertex and metric, for display.
func FormatCounter(ref *lianav1.CounterRef) string { return FormatCounterIn(ref, graph.Calendar{}) }

// FormatCounterIn is like FormatCounter, but names a period in the time zone of a calendar.
func FormatCounterIn(ref *lianav1.CounterRef, calendar graph.Calendar) string {
	if ref.GetVertex() == nil {
		return Escape(ref.GetKey() + string(ref.GetBinaryKey()))
	}

	name := FormatVertex(ref.GetVertex()) + " " + ref.GetMetric()
	if ref.Period != nil {
		name += " in the period " + FormatTimeIn(*ref.Period, calendar)
	}
	return name
}

// YesNo formats a Boolean for a table.
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
