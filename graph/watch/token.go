package watch

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv/wire"
)

// resumeToken holds cursors of one timeline for ascending ranges that cover all slots. Its encoding is
//
//	base64url( version [1] | timeline [8] | n × (slot count, position) (uvarint) | CRC-32C [4] )
type resumeToken []changelog.Cursor

const (
	watchTokenVersion = 1
	maxWatchToken     = 96 << 10 // characters; enough for one range per slot
)

func (t resumeToken) Encode() string {
	b := []byte{watchTokenVersion}
	b = binary.BigEndian.AppendUint64(b, uint64(t[0].Timeline))
	for _, p := range t {
		b = binary.AppendUvarint(b, uint64(p.Last-p.First)+1)
		b = binary.AppendUvarint(b, uint64(p.After))
	}
	return consistency.EncodeText(b)
}

// parseResumeToken decodes a token. It returns nil for "".
func parseResumeToken(text string) (t resumeToken, err error) {
	if text == "" {
		return nil, nil
	}
	invalid := func(reason string) error {
		return graph.Invalidf("resume_token", "an unmodified token from an earlier watch", "%s", reason)
	}
	body, err := consistency.DecodeText(text, watchTokenVersion, maxWatchToken)
	if err != nil {
		return nil, invalid(err.Error())
	}
	d := wire.Decoder{Rest: body}
	timeline, next := d.Fixed64(), uint64(0)
	for len(d.Rest) > 0 && d.Err == nil {
		n, pos := d.Uvarint(), d.Uvarint()
		if n == 0 || n > graph.NumSlots-next || pos >= 1<<63 {
			return nil, invalid("the token's slot ranges are malformed")
		}
		t = append(t, changelog.Cursor{
			Timeline: graph.Timeline(timeline), First: graph.Slot(next), Last: graph.Slot(next + n - 1),
			After: graph.Position(pos),
		})
		next += n
	}
	if d.Err != nil || next != graph.NumSlots {
		return nil, invalid("the token's slot ranges are malformed")
	}
	return t, nil
}
