package peer

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Lookups and their results have their own encoding, because protobuf messages would cost an allocation for each.
// A change to it needs a new protocol version; see newestProtocol. In version 1, fields without a size in bytes are
// varints, and the key and the properties have a length prefix:
//
//	lookup:   kind [1] | direction [1] | limit [1] | all variants [1] | vertex type | edge type | metric
//	          | vertex ID | neighbor | key | first period | end of the periods | number of IDs, or sameIDs
//	result:   found [1] | value | time | properties
//	version:  applied | changed

const (
	// sameIDs replaces the number of IDs of a lookup that has those of the previous one.
	sameIDs = -1

	// wellFormedLookups is the limit in the error for lookups that cannot be decoded. Other nodes recognize it.
	wellFormedLookups = "a well-formed batch"
	// These sizes determine the initial capacity of a message.
	typicalLookupBytes, typicalResultBytes = 20, 8
)

// Lookup implements router.Service.
func (c *Client) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	req := lookupsToProto(qs)
	req.Window = windowToProto(w)
	return c.lookup(ctx, ro, req, results[:graph.CountRows(qs)], nil)
}

// LookupVersioned implements router.Service.
func (c *Client) LookupVersioned(
	ctx context.Context, qs []graph.Lookup, slots []graph.Slot,
	results []graph.LookupResult, versions []graph.ReadVersion,
) error {
	req := lookupsToProto(qs)
	req.Slots = convertAll[uint32](slots)
	_, err := c.lookup(ctx, graph.ReadOptions{}, req, results, versions)
	return err
}

func (c *Client) lookup(
	ctx context.Context, ro graph.ReadOptions, req *peerv1.LookupRequest,
	results []graph.LookupResult, versions []graph.ReadVersion,
) (*graph.Token, error) {
	res, err := c.read(ctx, ro, &peerv1.Request{Body: &peerv1.Request_Lookup{Lookup: req}})
	if err != nil {
		return nil, err
	}

	if err := lookupResultsFromProto(res.GetLookup(), results, versions); err != nil {
		return nil, c.errMalformed(err)
	}
	return c.token(res.GetToken())
}

func lookupResultsFromProto(
	res *peerv1.LookupResponse, results []graph.LookupResult, versions []graph.ReadVersion,
) error {
	in := wire.Decoder{Rest: res.GetResults()}
	for i := range results {
		results[i] = graph.LookupResult{Found: in.Byte() != 0, Value: in.Varint(), Time: in.Varint()}
		if props := in.Bytes(); len(props) > 0 {
			results[i].Props = props
		}
	}
	for i := range versions {
		versions[i] = graph.ReadVersion{Applied: graph.Position(in.Uvarint()), Changed: graph.Position(in.Uvarint())}
	}

	return in.Finish()
}

func lookupsToProto(qs []graph.Lookup) *peerv1.LookupRequest {
	b := make([]byte, 0, len(qs)*typicalLookupBytes)
	b = binary.AppendUvarint(b, uint64(len(qs)))
	ids := make([]uint64, 0, graph.CountRows(qs))

	for i, q := range qs {
		b = append(b, byte(q.Kind), byte(q.List.Dir), q.Limit, boolToByte(q.AllVariants))
		b = binary.AppendUvarint(b, uint64(q.List.Vertex.Type))
		b = binary.AppendUvarint(b, uint64(q.List.Type))
		b = binary.AppendUvarint(b, uint64(q.Metric))
		b = binary.AppendUvarint(b, q.List.Vertex.ID)
		b = binary.AppendUvarint(b, q.Neighbor)
		b = wire.AppendBytes(b, q.Key)
		b = binary.AppendUvarint(b, uint64(q.Periods.Since))
		b = binary.AppendUvarint(b, uint64(q.Periods.Until))

		if i > 0 && slices.Equal(q.IDs, qs[i-1].IDs) {
			b = binary.AppendVarint(b, sameIDs)
		} else {
			b = binary.AppendVarint(b, int64(len(q.IDs)))
			ids = append(ids, q.IDs...)
		}
	}
	return &peerv1.LookupRequest{Lookups: b, Ids: ids}
}

func lookupsFromProto(req *peerv1.LookupRequest) ([]graph.Lookup, error) {
	in := wire.Decoder{Rest: req.GetLookups()}
	ids := req.GetIds()

	qs := make([]graph.Lookup, min(in.Count(), graph.MaxBatch)) // Finish rejects any further lookups.
	for i := range qs {
		q := &qs[i]
		q.Kind = graph.LookupKind(in.Byte())
		q.List.Dir = graph.Direction(in.Byte())
		q.Limit = in.Byte()
		q.AllVariants = in.Byte() != 0
		q.List.Vertex.Type = graph.VertexType(in.Uint16())
		q.List.Type = graph.EdgeType(in.Uint16())
		q.Metric = graph.Metric(in.Uint16())
		q.List.Vertex.ID = in.Uvarint()
		q.Neighbor = in.Uvarint()
		q.Key = string(in.Bytes())
		q.Periods.Since = graph.Period(in.Uint32())
		q.Periods.Until = graph.Period(in.Uint32())

		switch n := int(in.Varint()); {
		case n == sameIDs && i > 0:
			q.IDs = qs[i-1].IDs
		case n < 0 || n > len(ids):
			in.Failf("invalid number of IDs: %d", n)
		case n > 0:
			q.IDs, ids = ids[:n], ids[n:]
		}
	}

	if slices.ContainsFunc(req.GetSlots(), func(slot uint32) bool { return slot >= graph.NumSlots }) {
		in.Failf("a slot is out of range")
	}
	if err := in.Finish(); err != nil {
		return nil, graph.Invalidf("lookups", wellFormedLookups, "%v", err)
	}

	// With sameIDs, a small request can ask for any number of rows.
	return qs, graph.ValidateBatchSize("lookups", graph.CountRows(qs))
}

// serveLookup executes req. buffers holds values of type *[]graph.LookupResult.
func serveLookup(
	ctx context.Context, local Local, buffers *sync.Pool, ro graph.ReadOptions, req *peerv1.LookupRequest,
) (*peerv1.Response, error) {
	qs, err := lookupsFromProto(req)
	if err != nil {
		return nil, err
	}

	buffer, ok := buffers.Get().(*[]graph.LookupResult)
	if !ok {
		buffer = new([]graph.LookupResult)
	}
	defer buffers.Put(buffer)
	*buffer = append((*buffer)[:0], make([]graph.LookupResult, graph.CountRows(qs))...)

	var token *graph.Token
	versions := make([]graph.ReadVersion, len(req.GetSlots()))
	if len(versions) > 0 {
		err = local.LookupVersioned(ctx, qs, convertAll[graph.Slot](req.Slots), *buffer, versions)
	} else {
		token, err = local.Lookup(ctx, ro, qs, windowFromProto(req.GetWindow()), *buffer)
	}
	if err != nil {
		return nil, err
	}
	return &peerv1.Response{Token: token.Encode(), Lookup: lookupResultsToProto(*buffer, versions)}, nil
}

func lookupResultsToProto(results []graph.LookupResult, versions []graph.ReadVersion) *peerv1.LookupResponse {
	b := make([]byte, 0, len(results)*typicalResultBytes)
	for _, r := range results {
		b = append(b, boolToByte(r.Found))
		b = binary.AppendVarint(b, r.Value)
		b = binary.AppendVarint(b, r.Time)
		b = wire.AppendBytes(b, r.Props)
	}

	for _, v := range versions {
		b = binary.AppendUvarint(b, uint64(v.Applied))
		b = binary.AppendUvarint(b, uint64(v.Changed))
	}
	return &peerv1.LookupResponse{Results: b}
}

func boolToByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}
