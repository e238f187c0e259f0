package peer

import (
	"context"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

func stringIDToProto(id graph.StringID) *peerv1.StringID {
	return &peerv1.StringID{VertexType: uint32(id.Type), Text: id.Text, Hash: id.Hash, ForWrite: id.ForWrite}
}

func stringIDFromProto(id *peerv1.StringID) graph.StringID {
	return graph.StringID{
		Type:     graph.VertexType(id.GetVertexType()),
		Text:     id.GetText(),
		Hash:     id.GetHash(),
		ForWrite: id.GetForWrite(),
	}
}

func serveLookupIDs(
	ctx context.Context, local Local, ro graph.ReadOptions, r *peerv1.StringIDsRequest,
) (*peerv1.Response, error) {
	internal := make([]uint64, len(r.GetIds()))
	err := local.LookupIDs(ctx, ro, mapSlice(r.GetIds(), stringIDFromProto), internal)
	return &peerv1.Response{Dictionary: &peerv1.DictionaryResponse{InternalIds: internal}}, err
}

func serveInternIDs(ctx context.Context, local Local, r *peerv1.StringIDsRequest) (*peerv1.Response, error) {
	internal := make([]uint64, len(r.GetIds()))
	err := local.InternIDs(ctx, mapSlice(r.GetIds(), stringIDFromProto), internal)
	return &peerv1.Response{Dictionary: &peerv1.DictionaryResponse{InternalIds: internal}}, err
}

func serveLookupStrings(
	ctx context.Context, local Local, ro graph.ReadOptions, r *peerv1.LookupStringsRequest,
) (*peerv1.Response, error) {
	vertices := mapSlice(r.GetIds(), func(id *peerv1.InternalID) graph.Vertex {
		return graph.Vertex{Type: graph.VertexType(id.GetVertexType()), ID: id.GetId()}
	})
	texts := make([]string, len(vertices))
	err := local.LookupStrings(ctx, ro, vertices, texts)
	return &peerv1.Response{Dictionary: &peerv1.DictionaryResponse{Texts: texts}}, err
}

// LookupIDs implements router.Service.
func (c *Client) LookupIDs(ctx context.Context, ro graph.ReadOptions, ids []graph.StringID, internal []uint64) error {
	req := &peerv1.StringIDsRequest{Ids: mapSlice(ids, stringIDToProto)}
	res, err := c.read(ctx, ro, &peerv1.Request{Body: &peerv1.Request_LookupIds{LookupIds: req}})
	if err != nil {
		return err
	}
	return c.checkLen(copy(internal, res.GetDictionary().GetInternalIds()), len(ids))
}

// InternIDs implements router.Service.
func (c *Client) InternIDs(ctx context.Context, ids []graph.StringID, internal []uint64) error {
	req := &peerv1.StringIDsRequest{Ids: mapSlice(ids, stringIDToProto)}
	res, err := c.write(ctx, &peerv1.Request{Body: &peerv1.Request_InternIds{InternIds: req}})
	if err != nil {
		return err
	}
	return c.checkLen(copy(internal, res.GetDictionary().GetInternalIds()), len(ids))
}

// LookupStrings implements router.Service.
func (c *Client) LookupStrings(
	ctx context.Context, ro graph.ReadOptions, vertices []graph.Vertex, texts []string,
) error {
	req := &peerv1.LookupStringsRequest{Ids: mapSlice(vertices, func(v graph.Vertex) *peerv1.InternalID {
		return &peerv1.InternalID{VertexType: uint32(v.Type), Id: v.ID}
	})}
	res, err := c.read(ctx, ro, &peerv1.Request{Body: &peerv1.Request_LookupStrings{LookupStrings: req}})
	if err != nil {
		return err
	}
	return c.checkLen(copy(texts, res.GetDictionary().GetTexts()), len(vertices))
}
