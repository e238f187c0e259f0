package lianav1_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	. "github.com/lianadb/liana/proto/liana/v1"
)

func encodeEdges(t *testing.T, p *PackedEdges) []byte {
	encoded, err := proto.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	return encoded
}

func sampleExport(t *testing.T) *PackedExport {
	likes := &PackedEdges{Type: "like", NeighborType: "note", NeighborIds: []uint64{7, 8, 9}, Times: []int64{1, 2, 3}}
	uses := &PackedEdges{Type: "use", NeighborType: "tag", NeighborStringIds: []string{"é"}, Times: []int64{4}}
	return &PackedExport{
		Groups: []*PackedRuns{
			{SrcType: "user", SrcIds: []uint64{1, 2}, Lengths: []uint32{2, 1}, Edges: encodeEdges(t, likes)},
			{SrcType: "app", SrcStringIds: []string{"a"}, Lengths: []uint32{1}, Edges: encodeEdges(t, uses)},
		},
		Order: []uint32{0, 1, 0},
	}
}

func TestUnpackMergesTheRunsOfAnExport(t *testing.T) {
	resp := &ExportEdgesResponse{Packed: sampleExport(t)}
	if !resp.Unpack() || resp.Packed != nil {
		t.Fatalf("the message was not unpacked: %v", resp)
	}

	var got []string
	for _, e := range resp.Edges {
		got = append(got, fmt.Sprintf("%s:%s %s %s:%s %d", e.Src.Type, e.Src.Id, e.Type, e.Dst.Type, e.Dst.Id, e.Time))
	}
	want := []string{"user:1 like note:7 1", "user:1 like note:8 2", "app:a use tag:é 4", "user:2 like note:9 3"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestUnpackRejectsMalformedExports(t *testing.T) {
	withoutIDs := &PackedEdges{Times: []int64{1}}
	incoming := &PackedEdges{Incoming: true, NeighborIds: []uint64{1}, Times: []int64{1}}
	for name, damage := range map[string]func(*PackedExport){
		"unknown group":      func(p *PackedExport) { p.Order[1] = 2 },
		"exhausted group":    func(p *PackedExport) { p.Order = append(p.Order, 1) },
		"unused run":         func(p *PackedExport) { p.Order = p.Order[:2] },
		"too few sources":    func(p *PackedExport) { p.Groups[0].SrcIds = []uint64{1} },
		"two columns of IDs": func(p *PackedExport) { p.Groups[1].SrcIds = []uint64{1} },
		"long run":           func(p *PackedExport) { p.Groups[0].Lengths[1] = 2 },
		"unused edge":        func(p *PackedExport) { p.Groups[0].Lengths[0] = 1 },
		"truncated edges":    func(p *PackedExport) { p.Groups[0].Edges = p.Groups[0].Edges[:3] },
		"no neighbors":       func(p *PackedExport) { p.Groups[1].Edges = encodeEdges(t, withoutIDs) },
		"incoming edges":     func(p *PackedExport) { p.Groups[1].Edges = encodeEdges(t, incoming) },
	} {
		resp := &ExportEdgesResponse{Packed: sampleExport(t)}
		damage(resp.Packed)
		if resp.Unpack() || len(resp.Edges) > 0 {
			t.Errorf("%s: the message was accepted: %v", name, resp)
		}
	}
}
