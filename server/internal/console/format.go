package console

import (
	"fmt"
	"html/template"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// formats are the functions of the templates. What has nothing to say is a dash.
func formats() template.FuncMap {
	return template.FuncMap{
		"count": count, "rate": rateText, "took": took, "size": size, "short": short, "at": at,
		"percent": percent, "vertex": vertexText, "direction": directionText, "method": methodText, "state": stateText,
	}
}

const nothing = "–"

// count groups the digits of a whole number.
func count(v any) string {
	switch n := reflect.ValueOf(v); {
	case n.CanFloat():
		return humanize.Commaf(math.Round(n.Float()))
	case n.CanUint():
		return humanize.Comma(int64(n.Uint()))
	default:
		return humanize.Comma(n.Int())
	}
}

func rateText(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v < 10:
		return strconv.FormatFloat(v, 'f', 1, 64)
	}
	return count(v)
}

// took is a time in seconds.
func took(v float64) string {
	switch {
	case v == 0:
		return nothing
	case v < 0.001:
		return fmt.Sprintf("%.0f µs", v*1e6)
	case v < 0.01:
		return fmt.Sprintf("%.1f ms", v*1e3)
	case v < 1:
		return fmt.Sprintf("%.0f ms", v*1e3)
	}
	return fmt.Sprintf("%.1f s", v)
}

func size(v uint64) string {
	if v == 0 {
		return nothing
	}
	return humanize.Bytes(v)
}

// shortID is how much of a node's id tells it from others.
const shortID = 8

func short(id string) string {
	if id == "" {
		return nothing
	}
	return id[:min(len(id), shortID)]
}

// at is a time in microseconds since 1970.
func at(micros int64) string { return time.UnixMicro(micros).UTC().Format("2006-01-02 15:04:05") }

func percent(part, whole float64) string {
	if whole == 0 {
		return nothing
	}
	return strconv.FormatFloat(100*part/whole, 'f', 1, 64) + " %"
}

func vertexText(v *pb.Vertex) string { return v.GetType() + ":" + strconv.FormatUint(v.GetId(), 10) }

func directionText(d pb.Direction) string {
	if d == pb.Direction_IN {
		return "in"
	}
	return "out"
}

func methodText(name string) string { return strings.TrimPrefix(name, "liana.v1.") }

func stateText(s pb.VertexState) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "VERTEX_"))
}
