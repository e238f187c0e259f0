package e2e

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// This file wraps gRPC, JSON and RESP in common interfaces, so that one model can check all three.

var errOverflow = errors.New("counter overflow")

// counterAPI accesses counters over gRPC, JSON or RESP.
type counterAPI interface {
	incr(ref counterName, delta int64) (sum int64, token string, err error)
	get(ref counterName, token string) (value int64, exists bool, err error)
	remove(ref counterName) (changed bool, token string, err error)
}

// edgeAPI accesses user-to-note edges and vertex jobs over gRPC or JSON.
type edgeAPI interface {
	addEdge(e *pb.Edge) (changed bool, token string, err error)
	deleteEdge(e *pb.Edge) (changed bool, token string, err error)
	hasEdge(e *pb.Edge, token string) (bool, error)
	count(edge string, note uint64, token string) (uint64, error)
	list(edge string, note uint64, token string) ([]*pb.Edge, error)
	job(op vertexOp, v vertexName) (*pb.VertexJob, error)
}

// vertexOp starts a vertex job or requests its status.
type vertexOp string

const (
	vertexDelete vertexOp = "delete"
	vertexHide   vertexOp = "hide"
	vertexUnhide vertexOp = "unhide"
	vertexStatus vertexOp = "look"
)

// vertexName is a vertex of the default schema.
type vertexName struct {
	kind string
	id   uint64
}

func (v vertexName) String() string { return fmt.Sprintf("%s:%d", v.kind, v.id) }

func (v vertexName) ref() *pb.Vertex { return &pb.Vertex{Type: v.kind, Id: v.publicID()} }

func (v vertexName) path() string { return fmt.Sprintf("/v1/vertices/%s/%d", v.kind, v.id) }

// counterName identifies a counter by key, or by vertex and metric.
type counterName struct {
	key    string
	vertex vertexName
	metric string
}

func (n counterName) String() string {
	if n.key != "" {
		return n.key
	}
	return n.vertex.String() + " " + n.metric
}

func (n counterName) ref() *pb.CounterRef {
	if n.key != "" {
		return &pb.CounterRef{Key: n.key}
	}
	return &pb.CounterRef{Vertex: n.vertex.ref(), Metric: n.metric}
}

// consistencyFor returns read options that honor token, or linearizable ones if it is empty.
func consistencyFor(token string) *pb.Consistency {
	if token == "" {
		return &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
	}
	return &pb.Consistency{Token: token}
}

// mapOverflow converts an OutOfRange status to errOverflow.
func mapOverflow(err error) error {
	if status.Code(err) == codes.OutOfRange {
		return errOverflow
	}
	return err
}

// grpcAPI implements counterAPI and edgeAPI.
type grpcAPI struct {
	t *testing.T
	d *daemon
}

func (g grpcAPI) incr(ref counterName, delta int64) (int64, string, error) {
	resp, err := g.d.counters.IncrBy(testCtx(g.t),
		&pb.IncrByRequest{Increment: &pb.Increment{Counter: ref.ref(), Delta: delta}})
	return resp.GetValue(), resp.GetToken(), mapOverflow(err)
}

func (g grpcAPI) get(ref counterName, token string) (int64, bool, error) {
	resp, err := g.d.counters.BatchGet(testCtx(g.t),
		&pb.BatchGetCountersRequest{Counters: []*pb.CounterRef{ref.ref()}, Consistency: consistencyFor(token)})
	if err != nil {
		return 0, false, err
	}
	return resp.GetCounters()[0].GetValue(), resp.GetCounters()[0].GetExists(), nil
}

func (g grpcAPI) remove(ref counterName) (bool, string, error) {
	resp, err := g.d.counters.Delete(testCtx(g.t), &pb.DeleteCounterRequest{Counter: ref.ref()})
	return resp.GetChanged(), resp.GetToken(), err
}

func (g grpcAPI) addEdge(e *pb.Edge) (bool, string, error) {
	resp, err := g.d.graph.AddEdge(testCtx(g.t), &pb.AddEdgeRequest{Edge: e})
	return resp.GetChanged(), resp.GetToken(), err
}

func (g grpcAPI) deleteEdge(e *pb.Edge) (bool, string, error) {
	resp, err := g.d.graph.DeleteEdge(testCtx(g.t), &pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst})
	return resp.GetChanged(), resp.GetToken(), err
}

func (g grpcAPI) hasEdge(e *pb.Edge, token string) (bool, error) {
	resp, err := g.d.graph.HasEdge(testCtx(g.t),
		&pb.HasEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst, Consistency: consistencyFor(token)})
	return resp.GetExists(), err
}

func (g grpcAPI) count(edge string, note uint64, token string) (uint64, error) {
	resp, err := g.d.graph.CountEdges(testCtx(g.t), &pb.CountEdgesRequest{
		Vertex: &pb.Vertex{Type: "note", Id: pb.FormatID(note)}, Type: edge, Direction: pb.Direction_IN,
		Consistency: consistencyFor(token)})
	return resp.GetCount(), err
}

func (g grpcAPI) list(edge string, note uint64, token string) ([]*pb.Edge, error) {
	req := &pb.ListEdgesRequest{
		Vertex: &pb.Vertex{Type: "note", Id: pb.FormatID(note)}, Type: edge, Direction: pb.Direction_IN,
		Order: pb.Order_ID_ASCENDING, PageSize: 3, Consistency: consistencyFor(token),
	}
	return readAllPages(func(page string) (*pb.ListEdgesResponse, error) {
		req.PageToken = page
		return g.d.graph.ListEdges(testCtx(g.t), req)
	})
}

func (g grpcAPI) job(op vertexOp, v vertexName) (*pb.VertexJob, error) {
	ctx := testCtx(g.t)
	switch op {
	case vertexDelete:
		return g.d.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: v.ref()})
	case vertexHide:
		return g.d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: v.ref()})
	case vertexUnhide:
		return g.d.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: v.ref()})
	default:
		return g.d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: v.ref()})
	}
}

func readAllPages(read func(page string) (*pb.ListEdgesResponse, error)) ([]*pb.Edge, error) {
	// Reads take no simulated time, so no timeout would end an endless listing.
	const maxPages = 100_000

	var all []*pb.Edge
	var page string
	for range maxPages {
		resp, err := read(page)
		if err != nil {
			return nil, err
		}

		all = append(all, resp.GetEdges()...)
		if page = resp.GetNextPageToken(); page == "" {
			return all, nil
		}
	}
	return nil, fmt.Errorf("the listing has not ended after %d pages with %d edges", maxPages, len(all))
}

// jsonAPI implements counterAPI and edgeAPI.
type jsonAPI struct {
	base   string
	client *http.Client
}

// do sends req, which may be nil, and decodes the response into resp or a status error.
func (j jsonAPI) do(method, path string, req, resp proto.Message) error {
	var body []byte
	if req != nil {
		var err error
		if body, err = protojson.Marshal(req); err != nil {
			return err
		}
	}
	r, err := http.NewRequest(method, j.base+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	addDefaultKey(r)
	reply, err := j.client.Do(r)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	b, err := io.ReadAll(reply.Body)
	if err != nil {
		return err
	}
	if reply.StatusCode == http.StatusOK {
		return protojson.Unmarshal(b, resp)
	}
	st := &spb.Status{}
	if err := protojson.Unmarshal(b, st); err != nil {
		return fmt.Errorf("%s %s: %d %s: %w", method, path, reply.StatusCode, b, err)
	}
	return status.ErrorProto(st)
}

func counterPath(n counterName) string {
	if n.key != "" {
		return "/v1/counters/" + url.PathEscape(n.key)
	}
	return n.vertex.path() + "/counters/" + n.metric
}

// consistencyQuery is consistencyFor as a URL query.
func consistencyQuery(token string) string {
	if token == "" {
		return "consistency.level=LINEARIZABLE"
	}
	return "consistency.token=" + url.QueryEscape(token)
}

func (j jsonAPI) incr(ref counterName, delta int64) (int64, string, error) {
	resp := &pb.IncrByResponse{}
	err := j.do("POST", "/v1/counters:incr",
		&pb.IncrByRequest{Increment: &pb.Increment{Counter: ref.ref(), Delta: delta}}, resp)
	return resp.GetValue(), resp.GetToken(), mapOverflow(err)
}

func (j jsonAPI) get(ref counterName, token string) (int64, bool, error) {
	resp := &pb.GetCounterResponse{}
	path := counterPath(ref) + "?" + consistencyQuery(token)
	if ref.key == "" {
		path = ref.vertex.path() + "/counters?metrics=" + ref.metric + "&" + consistencyQuery(token)
	}
	if err := j.do("GET", path, nil, resp); err != nil {
		return 0, false, err
	}
	return resp.GetCounters()[0].GetValue(), resp.GetCounters()[0].GetExists(), nil
}

func (j jsonAPI) remove(ref counterName) (bool, string, error) {
	resp := &pb.DeleteCounterResponse{}
	err := j.do("DELETE", counterPath(ref), nil, resp)
	return resp.GetChanged(), resp.GetToken(), err
}

func edgePath(e *pb.Edge) string {
	return fmt.Sprintf("/v1/vertices/user/%s/edges/%s/note/%s", e.Src.Id, e.Type, e.Dst.Id)
}

func (j jsonAPI) addEdge(e *pb.Edge) (bool, string, error) {
	resp := &pb.AddEdgeResponse{}
	err := j.do("POST", "/v1/edges", &pb.AddEdgeRequest{Edge: e}, resp)
	return resp.GetChanged(), resp.GetToken(), err
}

func (j jsonAPI) deleteEdge(e *pb.Edge) (bool, string, error) {
	resp := &pb.DeleteEdgeResponse{}
	err := j.do("DELETE", edgePath(e), nil, resp)
	return resp.GetChanged(), resp.GetToken(), err
}

func (j jsonAPI) hasEdge(e *pb.Edge, token string) (bool, error) {
	resp := &pb.HasEdgeResponse{}
	err := j.do("GET", edgePath(e)+":exists?"+consistencyQuery(token), nil, resp)
	return resp.GetExists(), err
}

func (j jsonAPI) count(edge string, note uint64, token string) (uint64, error) {
	resp := &pb.CountEdgesResponse{}
	err := j.do("GET", fmt.Sprintf("/v1/vertices/note/%d/edges/%s:count?direction=IN&%s",
		note, edge, consistencyQuery(token)), nil, resp)
	return resp.GetCount(), err
}

func (j jsonAPI) list(edge string, note uint64, token string) ([]*pb.Edge, error) {
	return readAllPages(func(page string) (*pb.ListEdgesResponse, error) {
		resp := &pb.ListEdgesResponse{}
		path := fmt.Sprintf(
			"/v1/vertices/note/%d/edges/%s?direction=IN&order=ID_ASCENDING&page_size=3&page_token=%s&%s",
			note, edge, page, consistencyQuery(token))
		return resp, j.do("GET", path, nil, resp)
	})
}

func (j jsonAPI) job(op vertexOp, v vertexName) (*pb.VertexJob, error) {
	resp := &pb.VertexJob{}
	switch op {
	case vertexDelete:
		return resp, j.do("DELETE", v.path(), nil, resp)
	case vertexStatus:
		return resp, j.do("GET", v.path()+"/job", nil, resp)
	default:
		return resp, j.do("POST", v.path()+":"+string(op), &pb.HideVertexRequest{}, resp)
	}
}

// respAPI implements counterAPI.
type respAPI struct{ conn *respClient }

// write runs a command and returns its integer reply and its consistency token.
func (r respAPI) write(args ...string) (int64, string, error) {
	reply, err := r.conn.do(args...)
	if err != nil {
		return 0, "", err
	}
	if reply.kind == '-' && strings.Contains(reply.text, "overflow") {
		return 0, "", errOverflow
	}
	if reply.kind != ':' {
		return 0, "", fmt.Errorf("%v: %v", args, reply)
	}
	n, err := strconv.ParseInt(reply.text, 10, 64)
	if err != nil {
		return 0, "", err
	}
	token, err := r.conn.do("LIANA.TOKEN")
	return n, token.text, err
}

func (r respAPI) incr(ref counterName, delta int64) (int64, string, error) {
	by := strconv.FormatInt(delta, 10)
	if ref.key != "" {
		return r.write("INCRBY", ref.key, by)
	}
	return r.write("HINCRBY", ref.vertex.String(), ref.metric, by)
}

func (r respAPI) get(ref counterName, token string) (int64, bool, error) {
	if token != "" {
		if reply, err := r.conn.do("LIANA.TOKEN", token); err != nil || reply.kind == '-' {
			return 0, false, fmt.Errorf("token %s: %v: %w", token, reply, err)
		}
	}
	args := []string{"GET", ref.key}
	if ref.key == "" {
		args = []string{"HGET", ref.vertex.String(), ref.metric}
	}
	reply, err := r.conn.do(args...)
	if err != nil || reply.kind == '_' {
		return 0, false, err
	}
	n, err := strconv.ParseInt(reply.text, 10, 64)
	return n, true, err
}

func (r respAPI) remove(ref counterName) (bool, string, error) {
	args := []string{"DEL", ref.key}
	if ref.key == "" {
		args = []string{"HDEL", ref.vertex.String(), ref.metric}
	}
	n, token, err := r.write(args...)
	return n == 1, token, err
}

func (g grpcAPI) export() ([]*pb.Edge, error) {
	stream, err := g.d.admin.ExportEdges(testCtx(g.t), &pb.ExportEdgesRequest{Type: "like"})
	if err != nil {
		return nil, err
	}
	var all []*pb.Edge
	for {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		all = append(all, resp.GetEdges()...)
	}
}

func (j jsonAPI) export() (all []*pb.Edge, err error) {
	err = j.stream(context.Background(), "/v1/edges:export?type=like", func(line []byte) error {
		resp := &pb.ExportEdgesResponse{}
		err := protojson.Unmarshal(line, resp)
		all = append(all, resp.GetEdges()...)
		return err
	})
	return all, err
}

// stream passes each message of a newline-delimited JSON stream to the take callback.
func (j jsonAPI) stream(ctx context.Context, path string, take func(message []byte) error) error {
	req, err := http.NewRequestWithContext(ctx, "GET", j.base+path, nil)
	if err != nil {
		return err
	}
	reply, err := j.client.Do(req)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	lines := bufio.NewScanner(reply.Body)
	lines.Buffer(nil, 4<<20)
	for lines.Scan() {
		line, ok := strings.CutPrefix(lines.Text(), `{"result":`)
		if !ok {
			return errors.New(line)
		}
		if err := take([]byte(strings.TrimSuffix(line, "}"))); err != nil {
			return err
		}
	}
	return lines.Err()
}

// replay calls the take callback for all retained changes, oldest first, until the callback returns an error.
func (g grpcAPI) replay(ctx context.Context, take func(*pb.WatchResponse) error) error {
	stream, err := g.d.changes.Watch(ctx, &pb.WatchRequest{Start: pb.WatchStart_WATCH_START_OLDEST, HeartbeatMs: 100})
	for err == nil {
		var m *pb.WatchResponse
		if m, err = stream.Recv(); err == nil {
			err = take(m)
		}
	}
	return err
}

func (j jsonAPI) replay(ctx context.Context, take func(*pb.WatchResponse) error) error {
	return j.stream(ctx, "/v1/changes:watch?start=WATCH_START_OLDEST&heartbeat_ms=100", func(line []byte) error {
		m := &pb.WatchResponse{}
		if err := protojson.Unmarshal(line, m); err != nil {
			return err
		}
		return take(m)
	})
}
