package export

import (
	"context"
	"errors"
	"io"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// A damagingServer answers a call that asks for the packed form with a malformed page, and any other with no edges.
type damagingServer struct {
	lianav1.AdminClient
	lianav1.GraphClient
}

func (damagingServer) ListEdges(
	_ context.Context, req *lianav1.ListEdgesRequest, _ ...grpc.CallOption,
) (*lianav1.ListEdgesResponse, error) {
	if !req.AllowPacked {
		return new(lianav1.ListEdgesResponse), nil
	}
	return &lianav1.ListEdgesResponse{Packed: &lianav1.PackedEdges{Times: []int64{1}}}, nil
}

func (damagingServer) ExportEdges(
	ctx context.Context, _ *lianav1.ExportEdgesRequest, _ ...grpc.CallOption,
) (lianav1.Admin_ExportEdgesClient, error) {
	header, _ := metadata.FromOutgoingContext(ctx)
	return &damagedExport{done: len(header.Get("liana-packed-export")) == 0}, nil
}

type damagedExport struct {
	grpc.ClientStream
	done bool
}

func (s *damagedExport) Recv() (*lianav1.ExportEdgesResponse, error) {
	if s.done {
		return nil, io.EOF
	}
	s.done = true
	return &lianav1.ExportEdgesResponse{Packed: &lianav1.PackedExport{Order: []uint32{0}}}, nil
}

// A malformed page must not pass for an empty one, which would make an incomplete export look complete.
func TestReaderAsksForPackedPagesAndChecksThem(t *testing.T) {
	r := Reader{Admin: damagingServer{}, Graph: damagingServer{}, Console: cli.Console{Stderr: io.Discard}}
	ignore := func(*lianav1.Edge) error { return nil }

	if _, err := r.Edges(t.Context(), "", OmitHidden, ignore); !errors.Is(err, cli.ErrMalformedPage) {
		t.Errorf("export: got the error %v, want %v", err, cli.ErrMalformedPage)
	}

	sink := &rowSink[*lianav1.Edge]{fn: ignore, bar: r.Console.NewProgress("edges")}
	if err := r.readList(t.Context(), new(lianav1.ListEdgesRequest), sink); !errors.Is(err, cli.ErrMalformedPage) {
		t.Errorf("list: got the error %v, want %v", err, cli.ErrMalformedPage)
	}
}
