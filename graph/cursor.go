package graph

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
)

// PageCursor is what a page token says. It continues a listing after the last edge
// that was shown. It holds that edge's place, which need not exist any more, and the
// read token of the first page, so that later pages are never older. Its text is bound
// to its query and signed with the cluster's key:
//
//	base64url( version [1] | query [8] | time [8] | id [8] | read token | MAC [12] )
type PageCursor struct {
	Time  int64
	ID    uint64
	Token string
}

const (
	cursorVersion    = 1
	PageTokenMACSize = 12
	cursorHeaderSize = 1 + 8 + 8 + 8
)

// queryFingerprint binds a page token to the query that made it: everything but the
// page size.
func queryFingerprint(q *ListQuery) uint64 {
	var b [48]byte
	out := binary.BigEndian.AppendUint16(b[:0], uint16(q.List.Vertex.Type))
	out = binary.BigEndian.AppendUint64(out, q.List.Vertex.ID)
	out = binary.BigEndian.AppendUint16(out, uint16(q.List.Type))
	out = append(out, byte(q.List.Dir), byte(q.Order))
	out = binary.BigEndian.AppendUint64(out, uint64(q.Window.Since))
	out = binary.BigEndian.AppendUint64(out, uint64(q.Window.Until))
	sum := sha256.Sum256(out)
	return binary.BigEndian.Uint64(sum[:])
}

func (c PageCursor) Encode(key []byte, q *ListQuery) string {
	b := make([]byte, 0, cursorHeaderSize+len(c.Token)+PageTokenMACSize)
	b = append(b, cursorVersion)
	b = binary.BigEndian.AppendUint64(b, queryFingerprint(q))
	b = binary.BigEndian.AppendUint64(b, uint64(c.Time))
	b = binary.BigEndian.AppendUint64(b, c.ID)
	b = append(b, c.Token...)
	return base64.RawURLEncoding.EncodeToString(append(b, SignPageToken(key, b)...))
}

func SignPageToken(key, b []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(b)
	return h.Sum(nil)[:PageTokenMACSize]
}

func InvalidPageToken(reason string) error {
	return Invalidf("page_token", "next_page_token of the same listing", "%s", reason)
}

// VerifyPageToken proves that a page token is of this cluster, of a version, and has a head; it
// returns what it says.
func VerifyPageToken(key []byte, text string, version byte, headerSize int) ([]byte, error) {
	if len(text) > 2*maxTokenTextBytes {
		return nil, InvalidPageToken("too long")
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < headerSize+PageTokenMACSize || b[0] != version {
		return nil, InvalidPageToken("not a page token, or cut short")
	}
	body, mac := b[:len(b)-PageTokenMACSize], b[len(b)-PageTokenMACSize:]
	if !hmac.Equal(mac, SignPageToken(key, body)) {
		return nil, InvalidPageToken("altered, cut, or from another cluster")
	}
	return body, nil
}

func ParsePageCursor(key []byte, q *ListQuery) (*PageCursor, error) {
	if q.PageToken == "" {
		return nil, nil
	}
	body, err := VerifyPageToken(key, q.PageToken, cursorVersion, cursorHeaderSize)
	if err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint64(body[1:]) != queryFingerprint(q) {
		return nil, InvalidPageToken("belongs to another vertex, edge type, direction, order or window")
	}
	return &PageCursor{
		Time:  int64(binary.BigEndian.Uint64(body[9:])),
		ID:    binary.BigEndian.Uint64(body[17:]),
		Token: string(body[cursorHeaderSize:]),
	}, nil
}

// PageStart checks a query for a page, fills in what it leaves out, and returns where its
// page begins; nil: at the beginning of the list.
func (md *Metadata) PageStart(q *ListQuery) (*PageCursor, error) {
	var err error
	if q.List, err = md.Schema().Resolve(q.List); err != nil {
		return nil, err
	}
	if err := NormalizeListQuery(q); err != nil {
		return nil, err
	}
	return ParsePageCursor(md.PageKey(), q)
}

// PageToken is the token of the page of q that begins at c.
func (md *Metadata) PageToken(q *ListQuery, c PageCursor) string { return c.Encode(md.PageKey(), q) }
