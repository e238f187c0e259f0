package compat

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// contents holds the data that a node is expected to have. It shares no code with the server.
type contents struct {
	edges, hidden map[string]*pb.Edge // by edgeName
	counters      map[string]counterValue
	derived       map[string]int64
	periods       map[string]periodValues // by counterName
}

// periodValues holds the periods of a metric that are not 0, by their start in Unix microseconds.
type periodValues map[int64]int64

func newContents() *contents {
	return &contents{
		edges: map[string]*pb.Edge{}, hidden: map[string]*pb.Edge{}, counters: map[string]counterValue{},
		derived: map[string]int64{}, periods: map[string]periodValues{},
	}
}

func (c *contents) addPeriod(name string, start, value int64) {
	if c.periods[name] == nil {
		c.periods[name] = periodValues{}
	}
	if value != 0 {
		c.periods[name][start] += value
	}
}

// hasPeriods reports whether the fixture's schema has metrics with periods. The first one does not.
func (c *contents) hasPeriods() bool { return len(c.periods) > 0 }

type counterValue struct{ value, expireAt int64 }

var numberRange = regexp.MustCompile(`\{(\d+)\.\.(\d+)\}`)

// readContents returns what a fixture's contents.txt describes for the given number of rounds.
func readContents(t *testing.T, dir string, rounds int) *contents {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, "contents.txt"))
	must(t, err)
	c := newContents()
	for number := 1; number <= rounds; number++ {
		for line := range strings.Lines(inRound(string(text), number)) {
			line, onlyLast := strings.CutPrefix(strings.TrimSpace(line), "last ")
			line, onlyEarlier := strings.CutPrefix(line, "earlier ")
			tooEarly := onlyLast && number < rounds
			tooLate := onlyEarlier && number == rounds
			if line == "" || line[0] == '#' || tooEarly || tooLate {
				continue
			}
			m := numberRange.FindStringSubmatch(line)
			if m == nil {
				c.addLine(t, line)
				continue
			}
			for i := parseInt(t, m[1]); i <= parseInt(t, m[2]); i++ {
				c.addLine(t, strings.NewReplacer(m[0], fmt.Sprint(i), "{}", fmt.Sprint(i)).Replace(line))
			}
		}
	}
	return c
}

func parseInt(t *testing.T, text string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(text, 10, 64)
	must(t, err)
	return n
}

func (c *contents) addLine(t *testing.T, line string) {
	t.Helper()
	switch f := strings.Fields(line); f[0] {
	case "edge":
		c.edges[strings.Join(f[1:4], " ")] = parseEdge(t, f[1:])
	case "hidden":
		c.hidden[strings.Join(f[1:4], " ")] = parseEdge(t, f[1:])
	case "derived":
		c.derived[f[1]+"/"+f[2]] += parseInt(t, f[3])
	case "period":
		c.addPeriod(f[1], at(parseInt(t, f[2])), parseInt(t, f[3]))
	case "counter":
		if key, err := strconv.Unquote(strings.TrimPrefix(f[1], "key:")); err == nil {
			f[1] = "key:" + key
		}
		v := counterValue{value: c.counters[f[1]].value + parseInt(t, f[2])}
		if len(f) > 3 {
			v.expireAt = at(parseInt(t, strings.TrimPrefix(f[3], "expires=")))
		}
		c.counters[f[1]] = v
	default:
		t.Fatalf("contents.txt has the invalid line %q", line)
	}
}

func parseEdge(t *testing.T, f []string) *pb.Edge {
	e := &pb.Edge{Src: vertex(f[0]), Type: f[1], Dst: vertex(f[2]), Properties: map[string]string{}}
	for _, attribute := range f[3:] {
		switch name, value, _ := strings.Cut(attribute, "="); name {
		case "time":
			e.Time = at(parseInt(t, value))
		case "expires":
			e.ExpireAt = at(parseInt(t, value))
		case "labels":
			e.Labels = strings.Split(value, ",")
		default:
			e.Properties[name] = value
		}
	}
	return e
}

func vertexName(v *pb.Vertex) string { return v.GetType() + ":" + v.GetId() }

func edgeName(e *pb.Edge) string { return vertexName(e.Src) + " " + e.Type + " " + vertexName(e.Dst) }

func counterName(owner *pb.Vertex, metric, key string) string {
	if key != "" {
		return "key:" + key
	}
	return vertexName(owner) + "/" + metric
}

func describeEdge(e *pb.Edge) string {
	return fmt.Sprintf("%s time=%d expires=%d %v %v", edgeName(e), e.Time, e.ExpireAt, e.Labels, e.Properties)
}

// lines describes the visible edges and the counters that are not derived.
func (c *contents) lines() (lines []string) {
	for _, e := range c.edges {
		lines = append(lines, describeEdge(e))
	}
	for name, v := range c.counters {
		lines = append(lines, fmt.Sprintf("%q %+v", name, v))
	}
	return lines
}

// periodLines describes the periods of the metrics that are not derived.
func (c *contents) periodLines() (lines []string) {
	for name, values := range c.periods {
		if _, isDerived := c.derived[name]; isDerived {
			continue
		}
		for start, value := range values {
			lines = append(lines, fmt.Sprintf("%s start=%d value=%d", name, start, value))
		}
	}
	return lines
}

// diff describes how two multisets differ. It returns "" if they are equal.
func diff(what string, got, want []string) (text string) {
	surplus := map[string]int{}
	for _, line := range got {
		surplus[line]++
	}
	for _, line := range want {
		surplus[line]--
	}
	for _, line := range slices.Sorted(maps.Keys(surplus)) {
		if n := surplus[line]; n > 0 {
			text += fmt.Sprintf("\n%s: unexpected %s", what, line)
		} else if n < 0 {
			text += fmt.Sprintf("\n%s: missing %s", what, line)
		}
	}
	return text
}

// verify waits until the node has finished its background work and has the expected contents.
func (s *server) verify(want *contents) {
	s.t.Helper()
	s.awaitJobs()
	s.awaitNoDiff(func() string {
		got := s.export()
		return diff("export", got.lines(), want.lines()) + diff("export", got.periodLines(), want.periodLines())
	})
	s.awaitNoDiff(func() string { return s.diffDerived(want) + s.diffPeriods(want) })
	s.awaitNoDiff(func() string { return s.diffLists(want) })
}

func (s *server) awaitNoDiff(compare func() string) {
	s.t.Helper()
	poll.UntilSuccess(s.t, "the expected contents", func() error {
		if text := compare(); text != "" {
			return errors.New(text)
		}
		return nil
	})
}

func (s *server) export() *contents {
	c := newContents()
	for _, m := range receiveAll(s.t, call(s, s.admin.ExportEdges, &pb.ExportEdgesRequest{})) {
		for _, e := range m.Edges {
			c.edges[edgeName(e)] = e
		}
	}
	for _, m := range receiveAll(s.t, call(s, s.admin.ExportCounters, &pb.ExportCountersRequest{})) {
		for _, e := range m.Counters {
			name := counterName(e.Vertex, e.Metric, e.Key+string(e.BinaryKey))
			switch {
			case isDerived(e.Metric):
			case e.PeriodStart != nil:
				c.addPeriod(name, *e.PeriodStart, e.Value)
			default:
				c.counters[name] = counterValue{e.Value, e.ExpireAt}
			}
		}
	}
	return c
}

func isDerived(metric string) bool {
	names := []string{"likes_received", "mood", "daily_likes", "plays_received"}
	return slices.Contains(names, metric) || strings.HasPrefix(metric, "total")
}

func (s *server) diffDerived(want *contents) (text string) {
	for name, value := range want.derived {
		got := call(s, s.counters.Get, &pb.GetCounterRequest{Counter: counterRef(name)}).Counters[0].Value
		if got != value {
			text += fmt.Sprintf("\n%s is %d, want %d", name, got, value)
		}
	}
	return text
}

// diffPeriods compares all periods that the metrics keep.
func (s *server) diffPeriods(want *contents) (text string) {
	for name, values := range want.periods {
		c := call(s, s.counters.Get, &pb.GetCounterRequest{Counter: counterRef(name), ByPeriod: true}).Counters[0]
		got := periodValues{}
		for i, value := range c.Periods {
			if value != 0 {
				got[c.Range.Since+int64(i)*c.Range.Step] = value
			}
		}
		if !maps.Equal(got, values) {
			text += fmt.Sprintf("\n%s has the periods %v, want %v", name, got, values)
		}
	}
	return text
}

// list names an edge list, or its part with one label.
type list struct {
	vertex, edgeType string
	direction        pb.Direction
	label            string
}

// diffLists compares both directions of every edge, in both orders and under each of its labels.
func (s *server) diffLists(want *contents) (text string) {
	lists := map[list][]string{}
	for _, e := range want.edges {
		if e.Type == "friend" {
			continue // The export covers the symmetric type, and the check covers its second copy.
		}
		for _, label := range append([]string{""}, e.Labels...) {
			for _, l := range []list{
				{vertexName(e.Src), e.Type, pb.Direction_OUT, label},
				{vertexName(e.Dst), e.Type, pb.Direction_IN, label},
			} {
				lists[l] = append(lists[l], describeEdge(e))
			}
		}
	}
	for l, edges := range lists {
		orders := []pb.Order{pb.Order_NEWEST_FIRST}
		if l.label == "" {
			orders = append(orders, pb.Order_ID_ASCENDING)
		}
		for _, order := range orders {
			page := call(s, s.graph.ListEdges, &pb.ListEdgesRequest{
				Vertex: vertex(l.vertex), Type: l.edgeType, Direction: l.direction, Label: l.label, Order: order,
				PageSize: 1000,
			})
			text += diff(fmt.Sprint(l, order), describeEdges(page.Edges), edges)
		}
		count := call(s, s.graph.CountEdges, &pb.CountEdgesRequest{
			Vertex: vertex(l.vertex), Type: l.edgeType, Direction: l.direction, Label: l.label,
		}).Count
		if count != uint64(len(edges)) {
			text += fmt.Sprintf("\n%v has the count %d, want %d", l, count, len(edges))
		}
	}
	return text
}

func describeEdges(edges []*pb.Edge) (lines []string) {
	for _, e := range edges {
		lines = append(lines, describeEdge(e))
	}
	return lines
}

// verifyRankings compares the rankings of the schema.
func (s *server) verifyRankings(want *contents) {
	s.t.Helper()
	counts := map[string]map[string]int64{"most_liked": {}, "recently_liked": {}, "most_viewed": {}, "best_raters": {}}
	if want.hasPeriods() {
		counts["recently_played"] = map[string]int64{}
	}
	for _, e := range want.edges {
		if e.Type == "rating" && slices.Contains(e.Labels, "5") {
			counts["best_raters"][vertexName(e.Src)] += 3
		}
		if e.Type == "like" && e.Dst.Type == "note" {
			counts["most_liked"][vertexName(e.Dst)]++
			if e.Time > at(-86400) {
				counts["recently_liked"][vertexName(e.Dst)]++
			}
		}
	}
	for name, v := range want.counters {
		if owner, ok := strings.CutSuffix(name, "/views"); ok {
			counts["most_viewed"][owner] = v.value
		}
	}
	for name, values := range want.periods {
		for start, value := range values {
			if owner, ok := strings.CutSuffix(name, "/plays"); ok && start > at(today-3*day) {
				counts["recently_played"][owner] += value
			}
		}
	}
	for name, want := range counts {
		s.awaitNoDiff(func() string {
			resp, err := s.graph.GetRanking(s.ctx, &pb.GetRankingRequest{Name: name})
			got := map[string]int64{}
			for _, e := range resp.GetEntries() {
				got[vertexName(e.Vertex)] = e.Count
			}
			descending := func(a, b *pb.RankedVertex) int { return cmp.Compare(b.Count, a.Count) }
			if !maps.Equal(got, want) || !slices.IsSortedFunc(resp.GetEntries(), descending) {
				return fmt.Sprintf("ranking %s: got %v, %v; want %v", name, resp, err, want)
			}
			return ""
		})
	}
}

// verifyTotals compares the number of edges of each type, and the sum of each metric that is not derived.
func (s *server) verifyTotals(want *contents) {
	s.t.Helper()
	totals := map[string]int64{}
	for _, e := range want.edges {
		totals[e.Type+" "+e.Dst.Type]++
	}
	for name, v := range want.counters {
		if ref := counterRef(name); ref.Key == "" {
			totals[ref.Vertex.Type+"/"+ref.Metric] += v.value
		}
	}

	s.awaitNoDiff(func() string {
		resp, err := s.graph.GetTotals(s.ctx, &pb.GetTotalsRequest{})
		got := map[string]int64{}
		for _, e := range resp.GetEdges() {
			got[e.Type+" "+e.DstType] = e.Count
		}
		for _, m := range resp.GetMetrics() {
			if !isDerived(m.Metric) {
				got[m.VertexType+"/"+m.Metric] = m.Sum
			}
		}

		maps.DeleteFunc(got, func(_ string, total int64) bool { return total == 0 })
		if !maps.Equal(got, totals) {
			return fmt.Sprintf("totals: got %v, %v; want %v", got, err, totals)
		}
		return ""
	})
}
