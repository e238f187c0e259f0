package console

import (
	"fmt"
	"html/template"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// templateFuncs returns the formatting functions that templates use.
func templateFuncs() template.FuncMap {
	return template.FuncMap{
		"count":     formatCount,
		"rate":      formatRate,
		"seconds":   formatSeconds,
		"size":      formatBytes,
		"short":     abbreviateID,
		"time":      formatTime,
		"percent":   formatPercent,
		"vertex":    formatVertex,
		"direction": formatDirection,
		"method":    formatMethod,
		"state":     formatState,
		"operation": describeOperation,
		"changeKey": changeKeyLink,
		"exact":     quoteIfUnclear,
		"field":     fieldValue,
	}
}

const noValue = "–"

// formatCount formats any number as an integer with thousands separators.
func formatCount(v any) string {
	switch n := reflect.ValueOf(v); {
	case n.CanFloat():
		return humanize.Commaf(math.Round(n.Float()))
	case n.CanUint():
		return humanize.Comma(int64(n.Uint()))
	default:
		return humanize.Comma(n.Int())
	}
}

func formatRate(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v < 0.1:
		return "<0.1"
	case v < 10:
		return strconv.FormatFloat(v, 'f', 1, 64)
	}
	return formatCount(v)
}

func formatSeconds(v float64) string {
	switch {
	case v == 0:
		return noValue
	case v < 0.001:
		return fmt.Sprintf("%.0f µs", v*1e6)
	case v < 0.01:
		return fmt.Sprintf("%.1f ms", v*1e3)
	case v < 1:
		return fmt.Sprintf("%.0f ms", v*1e3)
	case v < 120:
		return fmt.Sprintf("%.1f s", v)
	}
	return formatDuration(time.Duration(v * float64(time.Second)))
}

// formatDuration rounds d down to a whole number of a suitable unit.
func formatDuration(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d days", d/(24*time.Hour))
}

func formatAge(t, now time.Time) string { return formatDuration(max(0, now.Sub(t))) + " ago" }

func plural(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return formatCount(n) + " " + noun
}

func formatBytes(v uint64) string {
	if v == 0 {
		return noValue
	}
	return humanize.Bytes(v)
}

// shortIDLen is the length of the ID prefix that is displayed.
const shortIDLen = 8

func abbreviateID(id string) string {
	if id == "" {
		return noValue
	}
	return id[:min(len(id), shortIDLen)]
}

// formatTime formats Unix microseconds in UTC.
func formatTime(micros int64) string {
	return time.UnixMicro(micros).UTC().Format("2006-01-02 15:04:05")
}

func formatPercent(part, whole float64) string {
	if whole == 0 {
		return noValue
	}
	return strconv.FormatFloat(100*part/whole, 'f', 1, 64) + "%"
}

// formatVertex formats a vertex for display. A link must have the unquoted ID.
func formatVertex(v *pb.Vertex) string { return v.GetType() + ":" + quoteIfUnclear(v.GetId()) }

// quoteIfUnclear quotes an ID, a key or a label that could be mistaken for another one, as the liana command does.
func quoteIfUnclear(text string) string {
	isInvisible := func(r rune) bool { return !strconv.IsPrint(r) }
	if strings.ContainsFunc(text, isInvisible) || !utf8.ValidString(text) || strings.HasPrefix(text, `"`) ||
		strings.TrimSpace(text) != text {
		return strconv.Quote(text)
	}
	return text
}

// fieldValue returns text, or "" if a browser would submit another text from a form field that has this value.
func fieldValue(text string) string {
	if strings.ContainsAny(text, "\x00\r\n") || !utf8.ValidString(text) {
		return ""
	}
	return text
}

func formatDirection(d pb.Direction) string {
	if d == pb.Direction_IN {
		return "in"
	}
	return "out"
}

// formatMethod removes the package from a name such as "liana.v1.Graph/AddEdge".
func formatMethod(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(name, "liana.v1."), "liana.tools.v1.")
}

func formatState(s pb.VertexState) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "VERTEX_"))
}
