package query

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/lianadb/liana/graph"
)

// setCursor is the decoded page token of a set query. It is signed like a graph.PageCursor but has
// a different version byte, so the two cannot be confused:
//
//	base64url( version [1] | query hash [8] | time [8] | ID [8] | vertex type [2]
//	           | consistency token | MAC [12] )
type setCursor struct {
	Time  int64
	ID    uint64
	Type  graph.VertexType
	Token *graph.Token
}

const (
	setCursorVersion    = 3
	setCursorHeaderSize = 1 + 8 + 8 + 8 + 2
)

// fingerprint hashes the fields of a query that must not change between pages.
func (q *SetQuery) fingerprint() uint64 {
	out := []byte{byte(q.Op)}
	for _, s := range [...]*SetSide{&q.A, &q.B} {
		out = binary.BigEndian.AppendUint16(out, uint16(s.List.Vertex.Type))
		out = binary.BigEndian.AppendUint64(out, s.List.Vertex.ID)
		out = binary.BigEndian.AppendUint16(out, uint16(s.List.Type))
		out = append(out, byte(s.List.Dir))
		out = binary.BigEndian.AppendUint16(out, uint16(s.NeighborType))
		out = binary.BigEndian.AppendUint64(out, uint64(s.Window.Since))
		out = binary.BigEndian.AppendUint64(out, uint64(s.Window.Until))
	}
	sum := sha256.Sum256(out)
	return binary.BigEndian.Uint64(sum[:])
}

func (c setCursor) Encode(key []byte, q *SetQuery) string {
	b := append(make([]byte, 0, 128), setCursorVersion)
	b = binary.BigEndian.AppendUint64(b, q.fingerprint())
	b = binary.BigEndian.AppendUint64(b, uint64(c.Time))
	b = binary.BigEndian.AppendUint64(b, c.ID)
	b = binary.BigEndian.AppendUint16(b, uint16(c.Type))
	return graph.SignPageToken(key, append(b, c.Token.Encode()...))
}

func parseSetCursor(key []byte, q *SetQuery) (*setCursor, error) {
	if q.PageToken == "" {
		return nil, nil
	}

	body, err := graph.VerifyPageToken(key, q.PageToken, setCursorVersion, setCursorHeaderSize)
	if err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint64(body[1:]) != q.fingerprint() {
		return nil, graph.InvalidPageToken("the page token was issued for a different operation, list or window")
	}

	first, err := graph.ParseToken(string(body[setCursorHeaderSize:]))
	return &setCursor{
		Time:  int64(binary.BigEndian.Uint64(body[9:])),
		ID:    binary.BigEndian.Uint64(body[17:]),
		Type:  graph.VertexType(binary.BigEndian.Uint16(body[25:])),
		Token: first,
	}, err
}
