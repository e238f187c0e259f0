package console

import (
	"fmt"
	"html/template"
	"math"
	"strconv"
	"strings"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// formats are the functions of the templates. What has nothing to say is a dash.
func formats() template.FuncMap {
	return template.FuncMap{
		"count": count, "rate": rateText, "took": took, "size": size, "short": short, "since": since, "at": at,
		"percent": percent, "vertex": vertexText, "direction": directionText, "method": methodText, "state": stateText,
	}
}

const nothing = "–"

// count groups the digits of a whole number.
func count(v any) string {
	digits := fmt.Sprint(v)
	if f, ok := v.(float64); ok {
		digits = strconv.FormatFloat(f, 'f', 0, 64)
	}
	sign := ""
	if strings.HasPrefix(digits, "-") {
		sign, digits = "-", digits[1:]
	}
	var out strings.Builder
	for i, d := range digits {
		if i > 0 && (len(digits)-i)%3 == 0 {
			out.WriteByte(',')
		}
		out.WriteRune(d)
	}
	return sign + out.String()
}

func rateText(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v < 10:
		return strconv.FormatFloat(v, 'f', 1, 64)
	}
	return count(uint64(math.Round(v)))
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
	units := []string{"B", "KB", "MB", "GB", "TB", "PB"}
	f, i := float64(v), 0
	for f >= 1000 && i < len(units)-1 {
		f, i = f/1000, i+1
	}
	if i == 0 || f >= 100 {
		return fmt.Sprintf("%.0f %s", f, units[i])
	}
	return fmt.Sprintf("%.1f %s", f, units[i])
}

// shortID is how much of a node's id tells it from others.
const shortID = 8

func short(id string) string {
	if id == "" {
		return nothing
	}
	return id[:min(len(id), shortID)]
}

// since is the time from then, in seconds since 1970, to now.
func since(now time.Time, then int64) string {
	if then == 0 {
		return nothing
	}
	d := now.Sub(time.Unix(then, 0))
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", max(0, d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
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
