package watch

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv/wire"
)

// rangePosition records that all changes of slots [First, Last] up to Pos have been emitted.
type rangePosition struct {
	First, Last graph.Slot
	Pos         uint64
}

// resumeToken holds positions for ascending ranges that cover all slots. Its encoding is
//
//	base64url( version [1] | timeline [8] | n × (slot count, position) (uvarint) | CRC-32C [4] )
type resumeToken struct {
	Timeline uint64
	Ranges   []rangePosition
}

const (
	watchTokenVersion = 1
	maxWatchToken     = 96 << 10 // characters; enough for one range per slot
)

func (t *resumeToken) Encode() string {
	b := []byte{watchTokenVersion}
	b = binary.BigEndian.AppendUint64(b, t.Timeline)
	for _, p := range t.Ranges {
		b = binary.AppendUvarint(b, uint64(p.Last-p.First)+1)
		b = binary.AppendUvarint(b, p.Pos)
	}
	return consistency.EncodeText(b)
}

// parseResumeToken decodes a token. It returns nil for "".
func parseResumeToken(text string) (*resumeToken, error) {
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
	t := &resumeToken{Timeline: d.Fixed64()}
	next := uint64(0)
	for len(d.Rest) > 0 && d.Err == nil {
		n, pos := d.Uvarint(), d.Uvarint()
		if n == 0 || n > graph.NumSlots-next || pos >= 1<<63 {
			return nil, invalid("the token's slot ranges are malformed")
		}
		t.Ranges = append(t.Ranges, rangePosition{First: graph.Slot(next), Last: graph.Slot(next + n - 1), Pos: pos})
		next += n
	}
	if d.Err != nil || next != graph.NumSlots {
		return nil, invalid("the token's slot ranges are malformed")
	}
	return t, nil
}
