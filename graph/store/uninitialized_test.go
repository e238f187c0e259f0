package store_test

import (
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/counter"
)

// After a crash, a replica has no schema until it has replayed the start of its log. The test calls
// every method of the store that takes a context, so that it also covers future ones.
func TestReplicaWithoutSchemaDoesNotPanic(t *testing.T) {
	s := store.OpenUninitialized(t)
	user := graph.Vertex{Type: 1, ID: 1}
	list, views := graph.ListKey{
		Vertex: user, Type: 1, Dir: graph.Out,
	}, graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 1}, Metric: 1}
	valid := map[reflect.Type]reflect.Value{}
	for _, arg := range []any{
		user, list, views, graph.EdgeType(1), graph.VertexHide, graph.DefaultSchema(), graph.AllTime(),
		graph.InitialOwners(1)[0],
		graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2},
		graph.CounterEdit{Counter: views, Kind: counter.Add, Value: 1},
		graph.ListQuery{List: list, Window: graph.AllTime()}, graph.Lookup{Kind: graph.LookupCount, List: list},
		graph.FillRequest{Kind: graph.FillCounts, List: list}, graph.StringID{Type: 1, Text: "a"},
		graph.ReadOptions{}, graph.MinimizeLatency, graph.ChangesRequest{},
	} {
		valid[reflect.TypeOf(arg)] = reflect.ValueOf(arg)
	}
	var argument func(reflect.Type) reflect.Value
	argument = func(typ reflect.Type) reflect.Value {
		if v, ok := valid[typ]; ok {
			return v
		}
		switch typ.Kind() {
		case reflect.Slice:
			return reflect.Append(reflect.Zero(typ), argument(typ.Elem()))
		case reflect.Pointer:
			return reflect.New(typ.Elem())
		case reflect.Func:
			return reflect.MakeFunc(typ, func([]reflect.Value) (out []reflect.Value) {
				for result := range typ.Outs() {
					out = append(out, reflect.Zero(result))
				}
				return out
			})
		}
		return reflect.Zero(typ)
	}
	for _, component := range []any{s, s.Checker, s.Snapshots} {
		v := reflect.ValueOf(component)
		for i := range v.NumMethod() {
			method := v.Method(i)
			typ := method.Type()
			if typ.NumIn() == 0 || typ.In(0) != reflect.TypeFor[context.Context]() || typ.IsVariadic() {
				continue
			}
			t.Run(v.Type().Method(i).Name, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				defer func() {
					if p := recover(); p != nil {
						t.Errorf("panic: %v", p)
					}
				}()
				args := []reflect.Value{reflect.ValueOf(ctx)}
				for j := 1; j < method.Type().NumIn(); j++ {
					args = append(args, argument(method.Type().In(j)))
				}
				method.Call(args)
			})
		}
	}
	s.LocalVertexState(user)
	s.Replicas.Status()
	s.Replicas.LeaderShards()
}
