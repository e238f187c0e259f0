package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// vertexOp is a kind of vertex job.
type vertexOp string

const (
	vertexDelete vertexOp = "delete"
	vertexHide   vertexOp = "hide"
	vertexUnhide vertexOp = "unhide"
)

// vertexName is a vertex of the default schema.
type vertexName struct {
	kind string
	id   uint64
}

func (v vertexName) String() string { return fmt.Sprintf("%s:%d", v.kind, v.id) }

func (v vertexName) ref() *pb.Vertex { return &pb.Vertex{Type: v.kind, Id: v.publicID()} }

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

// jsonAPI calls the JSON routes of a node.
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
