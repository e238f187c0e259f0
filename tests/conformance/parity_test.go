package conformance

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/fieldtest"
)

// typedMethods lists the methods through which every client offers each RPC.
var typedMethods = map[string][]string{
	"Graph.AddEdge":         {"addEdge"},
	"Graph.UpdateEdge":      {"updateEdge"},
	"Graph.ToggleEdge":      {"toggleEdge"},
	"Graph.DeleteEdge":      {"deleteEdge"},
	"Graph.MutateEdges":     {"mutateEdges"},
	"Graph.GetEdge":         {"getEdge"},
	"Graph.HasEdge":         {"hasEdge"},
	"Graph.HasEdges":        {"hasEdges"},
	"Graph.ListEdges":       {"listEdges", "listEdgesVia", "edges"},
	"Graph.CountEdges":      {"countEdges", "countEdgesByPeriod", "topLabels"},
	"Graph.BatchCountEdges": {"batchCountEdges"},
	"Graph.GetVertices":     {"getVertices"},
	"Graph.GetRanking":      {"getRanking"},
	"Graph.GetTotals":       {"getTotals"},
	"Graph.Traverse":        {"traverse"},
	"Graph.CombineLists":    {"combineLists", "members", "countMembers"},
	"Graph.IntersectMany":   {"intersectMany"},
	"Graph.DeleteVertex":    {"deleteVertex", "deleteVertices"},
	"Graph.HideVertex":      {"hideVertex", "hideVertices"},
	"Graph.UnhideVertex":    {"unhideVertex", "unhideVertices"},
	"Graph.ClearEdges":      {"clearEdges"},
	"Graph.GetVertexJob":    {"getVertexJob", "getVertexJobs"},
	"Graph.ListJobs":        {"listJobs"},
	"Counters.IncrBy":       {"incrBy"},
	"Counters.BatchIncrBy":  {"batchIncrBy"},
	"Counters.Get":          {"getCounter", "getMetrics", "getMetricWindow", "getMetricPeriods"},
	"Counters.BatchGet":     {"getCounters"},
	"Counters.Set":          {"setCounter"},
	"Counters.Delete":       {"deleteCounter"},
	"Changes.Watch":         {"watch"},
}

// applicationRPCs returns the RPCs of the services that the clients cover, by names such as "Graph.AddEdge".
func applicationRPCs() map[string]protoreflect.MethodDescriptor {
	rpcs := map[string]protoreflect.MethodDescriptor{}
	for _, service := range []protoreflect.ServiceDescriptor{
		pb.File_liana_v1_graph_proto.Services().ByName("Graph"),
		pb.File_liana_v1_counters_proto.Services().ByName("Counters"),
		pb.File_liana_v1_changes_proto.Services().ByName("Changes"),
	} {
		for i := range service.Methods().Len() {
			rpc := service.Methods().Get(i)
			rpcs[string(service.Name()+"."+rpc.Name())] = rpc
		}
	}
	return rpcs
}

// All clients use the same method names, apart from their casing.
func testMethodNames(sc *scenario) {
	want := []string{"waitForJob", "waitForJobs"} // They have no RPC of their own.
	for _, methods := range typedMethods {
		want = append(want, methods...)
	}
	slices.Sort(want)
	sc.each(func(a actor) {
		a = a.connectTo(startRecorder(a).addr)
		offered := map[string]bool{}
		for _, name := range a.call(request{Op: "methods"}).IDs {
			offered[strings.ToLower(strings.ReplaceAll(name, "_", ""))] = true
		}
		missing := slices.DeleteFunc(slices.Clone(want), func(name string) bool {
			return offered[strings.ToLower(name)]
		})
		if len(missing) > 0 {
			a.fatalf("the client lacks the methods %v", missing)
		}
	})
}

// The typed methods can set every field of a request, and their results depend on every field of a response.
func testFields(sc *scenario) {
	sc.each(func(a actor) {
		r := startRecorder(a)
		a = a.connectTo(r.addr)
		language, _, _ := strings.Cut(a.driver.Name, "-")
		common, own := readExemptions(a, "all"), readExemptions(a, language)
		var problems []string
		require := func(name, problem string, holds func() bool) {
			if !common.covers(name) && !holds() && !own.covers(name) {
				problems = append(problems, name+" "+problem)
			}
		}
		for name, rpc := range r.rpcs {
			methods := typedMethods[name]
			require(name, "has no entry in typedMethods", func() bool { return len(methods) > 0 })
			if len(methods) == 0 {
				continue
			}
			for _, method := range methods { // A linearizable read has no staleness limit.
				a.resume("earlier").call(request{Op: "exercise", Method: method, MaxStalenessMillis: new(int64(1000))})
			}
			affectsResult := exercise(a.linearizable(), r, methods)
			for _, field := range fieldtest.Paths(rpc.Input()) {
				require(name+".request."+field, "was never set", func() bool { return r.received(name, field) })
			}
			for _, field := range fieldtest.Paths(rpc.Output()) {
				require(name+".response."+field, "affects no result", func() bool { return affectsResult(field) })
			}
		}
		for _, pattern := range slices.Concat(common.unused(), own.unused()) {
			problems = append(problems, pattern+" is an exemption that nothing needs")
		}
		if len(problems) > 0 {
			slices.Sort(problems)
			a.fatalf("update the client, its driver or testdata/exemptions:\n%s", strings.Join(problems, "\n"))
		}
	})
}

// exercise calls the typed methods of one RPC. It returns a function that reports whether their results
// depend on a field of the response.
func exercise(a actor, r *recorder, methods []string) (affectsResult func(field string) bool) {
	dump := func(variant int, changedField string) string {
		r.respondWith(variant, changedField)
		var text strings.Builder
		for _, method := range methods {
			text.WriteString(a.call(request{Op: "exercise", Method: method}).Dump)
		}
		return text.String()
	}
	// If equal responses gave different dumps, every field would seem to affect the result.
	unchanged := map[int]string{}
	baseline := func(variant int) string {
		if _, ok := unchanged[variant]; !ok {
			unchanged[variant] = dump(variant, "")
			if again := dump(variant, ""); again != unchanged[variant] {
				a.fatalf("the dump of %v is not deterministic:\n%s\n%s", methods, unchanged[variant], again)
			}
		}
		return unchanged[variant]
	}
	baseline(0)
	return func(field string) bool {
		for variant := range responseVariants {
			if baseline(variant) != dump(variant, field) {
				return true
			}
		}
		return false
	}
}

// exemptions maps each pattern of a file to whether it has matched a name.
type exemptions map[string]bool

func readExemptions(a actor, name string) exemptions {
	file := filepath.Join("testdata", "exemptions", name+".txt")
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	a.check(err)
	e := exemptions{}
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(line, "#") {
			continue
		}
		if len(words) == 1 {
			a.fatalf("%s: the exemption %s has no reason", file, words[0])
		}
		e[words[0]] = false
	}
	return e
}

func (e exemptions) covers(name string) bool {
	covered := false
	for pattern := range e {
		// A malformed pattern matches nothing, so it is reported as unused.
		if ok, _ := path.Match(pattern, name); ok {
			e[pattern] = true
			covered = true
		}
	}
	return covered
}

func (e exemptions) unused() []string {
	var patterns []string
	for pattern, used := range e {
		if !used {
			patterns = append(patterns, pattern)
		}
	}
	return patterns
}
