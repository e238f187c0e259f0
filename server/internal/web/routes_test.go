package web

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"google.golang.org/genproto/googleapis/api/annotations"

	"github.com/lianadb/liana/server/internal/capacity"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// grpcOnly lists the RPCs that have no HTTP route, with the reason.
var grpcOnly = map[protoreflect.FullName]string{
	"liana.tools.v1.Activity.GetDiagnostics": "returns compressed files; operators use the CLI",

	"liana.v1.Admin.Check":            "reads all data; operators use the CLI",
	"liana.v1.Cluster.InitCluster":    "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.DrainNode":      "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.ActivateNode":   "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.RemoveNode":     "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.Rebalance":      "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.SplitShard":     "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.ResetClock":     "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.PromoteRegion":  "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.SwitchRegion":   "changes the cluster; operators use the CLI",
	"liana.v1.Cluster.SetReplication": "changes the cluster; operators use the CLI",
	"liana.v1.Cache.WarmCache":        "fills Redis; operators use the CLI",
	"liana.v1.Cache.DropCached":       "evicts from Redis; operators use the CLI",
}

func forEachMethod(f func(m protoreflect.MethodDescriptor)) {
	for _, file := range serviceFiles() {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				f(methods.Get(j))
			}
		}
	}
}

func TestEveryRPCHasRouteOrIsGRPCOnly(t *testing.T) {
	seen := map[protoreflect.FullName]bool{}
	forEachMethod(func(m protoreflect.MethodDescriptor) {
		seen[m.FullName()] = true
		rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
		if _, listed := grpcOnly[m.FullName()]; listed == (rule != nil) {
			t.Errorf("%s: HTTP rule %v, listed in grpcOnly: %v; "+
				"want either a google.api.http option or an entry in grpcOnly",
				m.FullName(), rule, listed)
		}
	})
	for name := range grpcOnly {
		if !seen[name] {
			t.Errorf("%s no longer exists; remove it from grpcOnly", name)
		}
	}
}

// recordingConn records the method of the last RPC.
type recordingConn struct{ method string }

var errRecorded = errors.New("recorded")

func (c *recordingConn) Invoke(_ context.Context, method string, _, _ any, _ ...grpc.CallOption) error {
	c.method = method
	return errRecorded
}

func (c *recordingConn) NewStream(
	_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	c.method = method
	return nil, errRecorded
}

// If several routes match a path, grpc-gateway silently picks the last one in the .proto file. A
// route such as {type}:count must therefore come after the route that ends in {type}.
func TestRoutesInvokeTheirRPC(t *testing.T) {
	conn := &recordingConn{}
	memory := capacity.NewLimit("bytes", "max_bytes", 1000).Share(capacity.Unauthenticated, capacity.Read)
	adapter, err := New(Config{
		Conn: conn, Admit: func(*http.Request) (capacity.Share, error) { return memory, nil },
		Weigh:        func(body []byte) (int64, error) { return int64(len(body)), nil },
		MaxBodyBytes: 1000, IOTimeout: time.Second,
	})
	if err != nil {
		t.Fatal(err)
	}
	h := adapter.Handler(http.NotFoundHandler())
	paths := 0
	forEachMethod(func(m protoreflect.MethodDescriptor) {
		rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
		if rule == nil {
			return
		}
		for _, r := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
			paths++
			method, pattern := methodAndPattern(r)
			path := pathVariable.ReplaceAllString(pattern, "7")
			req := httptest.NewRequest(method, "http://localhost"+path, strings.NewReader("{}"))
			req.Header.Set("Content-Type", "application/json")
			conn.method = ""
			h.ServeHTTP(httptest.NewRecorder(), req)
			want := "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
			if conn.method != want {
				t.Errorf("%s %s invoked %q, want %q", method, path, conn.method, want)
			}
			if r.GetBody() != "" && r.GetBody() != "*" {
				t.Errorf("%s maps the body to one field, but validation supports only whole messages", m.FullName())
			}
		}
	})
	if paths < 20 {
		t.Errorf("found %d routes, want at least 20", paths)
	}
}

// deadlineRecorder is a ResponseWriter that records its write deadline.
type deadlineRecorder struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (adapter *deadlineRecorder) SetWriteDeadline(at time.Time) error {
	adapter.deadline = at
	return nil
}

// HTTP/2 resets a stream at its write deadline even if the client has read everything.
func TestIdleStreamHasNoWriteDeadline(t *testing.T) {
	w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
	adapter := &Adapter{cfg: Config{IOTimeout: time.Minute}}
	adapter.Handler(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
		if _, err := out.Write([]byte("{}\n")); err != nil || w.deadline.IsZero() {
			t.Errorf("after Write: deadline %v, error %v; want a deadline", w.deadline, err)
		}
		if err := http.NewResponseController(out).Flush(); err != nil || !w.deadline.IsZero() {
			t.Errorf("after Flush: deadline %v, error %v; want no deadline", w.deadline, err)
		}
	})).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	if w.deadline.IsZero() {
		t.Error("no deadline was set for the end of the response")
	}
}
