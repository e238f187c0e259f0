package query

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/lianadb/liana/graph"
)

var setTokens = graph.PageTokenKind{Version: 3, Fields: "operation, list or window"}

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

// encodeSetCursor returns the signed page token for q.
func encodeSetCursor(key []byte, q *SetQuery, c graph.PageCursor) string {
	return setTokens.Encode(key, q.fingerprint(), c)
}

// parseSetCursor verifies and decodes q.PageToken. It returns nil if there is none.
func parseSetCursor(key []byte, q *SetQuery) (*graph.PageCursor, error) {
	if q.PageToken == "" {
		return nil, nil
	}
	return setTokens.Parse(key, q.fingerprint(), q.PageToken)
}
