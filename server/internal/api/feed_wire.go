package api

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

// An application sends the same few GetVertices requests again and again, and changes only their vertex IDs,
// viewer ID and consistency token. The encoded request without those fields is called its shape. The server
// decodes each shape once, and then only copies the changing fields into the decoded request.

// ServeFeed is the callmux.WireHandler of GetVertices. It has the same results as the generated handler, but it
// reuses the feedQuery of an earlier call that asked for the same columns.
func (s *Services) ServeFeed(
	ctx context.Context, request, buf []byte, intercept grpc.UnaryServerInterceptor,
) ([]byte, error) {
	call := s.newFeedCall()
	defer s.releaseFeedCall(call)

	if err := call.decode(request); err != nil {
		return nil, status.Errorf(codes.Internal, "cannot decode the request: %v", err)
	}

	resp, err := intercept(ctx, call.query.req, feedInfo, call.handle)
	if err != nil {
		return nil, err
	}

	buf, err = protocodec.Append(buf, resp.(*pb.GetVerticesResponse))
	if err != nil {
		return nil, status.Errorf(codes.Internal, "cannot encode the response: %v", err)
	}
	return buf, nil
}

var feedInfo = &grpc.UnaryServerInfo{FullMethod: pb.Graph_GetVertices_FullMethodName}

const (
	// maxFeedQueries is the number of queries that a feedCall keeps. An application has about one for each kind
	// of screen.
	maxFeedQueries = 8
	// maxShapeBytes limits the shape of a query that is kept. It allows about 50 columns.
	maxShapeBytes = 1 << 10
)

// A feedCall is the state of one multiplexed GetVertices call. It is pooled, and it keeps the queries of the
// calls that used it most recently, so that a call with the same shape need not decode and compile it again.
type feedCall struct {
	handle grpc.UnaryHandler // serves query

	parts  feedParts
	query  *feedQuery
	recent []shapedQuery // oldest first
}

type shapedQuery struct {
	shape string
	query *feedQuery
}

// newFeedCall returns a call that the caller must release.
func (s *Services) newFeedCall() *feedCall {
	if c, ok := s.feedCalls.Get().(*feedCall); ok {
		return c
	}

	c := new(feedCall)
	c.handle = func(ctx context.Context, _ any) (any, error) { return s.graph.readFeed(ctx, c.query) }
	return c
}

func (s *Services) releaseFeedCall(c *feedCall) {
	if c.query != nil {
		c.query.releaseResponse()
		c.query = nil
	}
	s.feedCalls.Put(c)
}

// decode sets c.query to a query whose request equals the encoded one.
func (c *feedCall) decode(request []byte) (err error) {
	if err := c.parts.split(request); err != nil {
		return err
	}
	if c.query, err = c.queryOf(c.parts.shape); err != nil {
		return err
	}

	c.parts.fill(c.query.req)
	return nil
}

// queryOf returns the query for a shape. It decodes the shape unless it has done so recently.
func (c *feedCall) queryOf(shape []byte) (*feedQuery, error) {
	for _, r := range c.recent {
		if r.shape == string(shape) {
			return r.query, nil
		}
	}

	q := &feedQuery{req: new(pb.GetVerticesRequest)}
	if err := (protocodec.GRPC{Requests: true}).Decode(shape, q.req); err != nil {
		return nil, err
	}
	if len(shape) > maxShapeBytes {
		return q, nil
	}

	if len(c.recent) == maxFeedQueries {
		c.recent = slices.Delete(c.recent, 0, 1)
	}
	c.recent = append(c.recent, shapedQuery{shape: string(shape), query: q})
	return q, nil
}

// feedParts is an encoded GetVerticesRequest, divided into the fields that change from call to call and the rest.
type feedParts struct {
	shape []byte // an encoded GetVerticesRequest without the following fields

	packedIDs []uint64

	// The string fields are parts of text, so that all of them share one allocation.
	text     []byte
	idSpans  []textSpan
	viewerID textSpan
	token    textSpan

	ids []string // the memory of the request's field
}

// A textSpan locates a string in feedParts.text.
type textSpan struct{ start, end int }

// Protobuf field numbers. FuzzFeedCallDecode compares their use with the generated decoder.
const (
	// Fields of GetVerticesRequest.
	fieldVertices    = 1
	fieldViewer      = 4
	fieldConsistency = 7

	// Fields of the nested messages VertexBatch, Vertex and Consistency.
	fieldVerticesIDs       = 2
	fieldVerticesPackedIDs = 3
	fieldViewerID          = 2
	fieldConsistencyToken  = 2
)

// split sets p from an encoded request, which it does not retain. It leaves unknown fields in the shape, so that
// they are reported as usual.
func (p *feedParts) split(request []byte) error {
	*p = feedParts{
		shape:     p.shape[:0],
		text:      p.text[:0],
		idSpans:   p.idSpans[:0],
		ids:       p.ids[:0],
		packedIDs: p.packedIDs[:0],
	}

	for len(request) > 0 {
		var f wireField
		if err := f.consume(&request); err != nil {
			return err
		}

		hasVariables := f.number == fieldVertices || f.number == fieldViewer || f.number == fieldConsistency
		if !hasVariables || f.wireType != protowire.BytesType {
			p.shape = append(p.shape, f.encoded...)
			continue
		}
		if err := p.splitMessage(f.number, f.value); err != nil {
			return err
		}
	}
	return nil
}

// splitMessage splits the nested message that the request has in field number parent.
//
// Protobuf decoders merge all occurrences of a message field. splitMessage therefore wraps each field that stays
// in the shape in its own copy of parent, and need not compute the length of the whole message. It first writes an
// empty copy, so that the decoded message is not nil even if none of its fields stay.
func (p *feedParts) splitMessage(parent protowire.Number, message []byte) error {
	p.keep(parent, nil)

	for len(message) > 0 {
		var f wireField
		if err := f.consume(&message); err != nil {
			return err
		}
		if err := p.addNested(parent, &f); err != nil {
			return err
		}
	}
	return nil
}

// addNested handles one field of a nested message. It decodes an ID or a token into p, and appends any other
// field to the shape. parent is the number of the request field that holds the message.
func (p *feedParts) addNested(parent protowire.Number, f *wireField) (err error) {
	isBytes := f.wireType == protowire.BytesType
	isPackable := isBytes || f.wireType == protowire.Fixed64Type

	switch {
	case parent == fieldVertices && f.number == fieldVerticesPackedIDs && isPackable:
		p.packedIDs, err = f.appendFixed64s(p.packedIDs)
	case parent == fieldVertices && f.number == fieldVerticesIDs && isBytes:
		var id textSpan
		id, err = p.addText(f.value)
		p.idSpans = append(p.idSpans, id)
	case parent == fieldViewer && f.number == fieldViewerID && isBytes:
		p.viewerID, err = p.addText(f.value)
	case parent == fieldConsistency && f.number == fieldConsistencyToken && isBytes:
		p.token, err = p.addText(f.value)
	default:
		p.keep(parent, f.encoded)
	}
	return err
}

func (p *feedParts) addText(value []byte) (textSpan, error) {
	if !utf8.Valid(value) {
		return textSpan{}, errors.New("a string field contains invalid UTF-8")
	}

	start := len(p.text)
	p.text = append(p.text, value...)
	return textSpan{start, len(p.text)}, nil
}

// keep appends field number parent to the shape, with the given encoded content.
func (p *feedParts) keep(parent protowire.Number, nested []byte) {
	p.shape = appendBytesField(p.shape, parent, nested)
}

// fill sets the fields of req that the shape lacks. req must have been decoded from p.shape.
func (p *feedParts) fill(req *pb.GetVerticesRequest) {
	text := string(p.text)
	for _, id := range p.idSpans {
		p.ids = append(p.ids, text[id.start:id.end])
	}

	if v := req.Vertices; v != nil {
		v.Ids = p.ids
		v.PackedIds = p.packedIDs
	}
	if req.Viewer != nil {
		req.Viewer.Id = text[p.viewerID.start:p.viewerID.end]
	}
	if req.Consistency != nil {
		req.Consistency.Token = text[p.token.start:p.token.end]
	}
}

// A wireField is one field of an encoded message.
type wireField struct {
	number   protowire.Number
	wireType protowire.Type
	encoded  []byte // the whole field
	value    []byte // the field without its tag and length
}

// consume sets f to the first field of *b, and removes that field from *b.
func (f *wireField) consume(b *[]byte) error {
	var tagBytes, valueBytes int
	f.number, f.wireType, tagBytes = protowire.ConsumeTag(*b)
	if tagBytes < 0 {
		return protowire.ParseError(tagBytes)
	}

	rest := (*b)[tagBytes:]
	if f.wireType == protowire.BytesType {
		f.value, valueBytes = protowire.ConsumeBytes(rest)
	} else {
		valueBytes = protowire.ConsumeFieldValue(f.number, f.wireType, rest)
		f.value = rest[:max(valueBytes, 0)]
	}
	if valueBytes < 0 {
		return protowire.ParseError(valueBytes)
	}

	f.encoded = (*b)[:tagBytes+valueBytes]
	*b = rest[valueBytes:]
	return nil
}

func (f *wireField) appendFixed64s(dst []uint64) ([]uint64, error) {
	const size = 8
	if len(f.value)%size != 0 {
		return dst, errors.New("a packed field ends within a number")
	}

	for b := f.value; len(b) > 0; b = b[size:] {
		dst = append(dst, binary.LittleEndian.Uint64(b))
	}
	return dst, nil
}
