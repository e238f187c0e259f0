package watch

import (
	"encoding/binary"
	"sort"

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

// TokenAt returns the resume token that continues at the cursors, which must cover all slots in order.
func TokenAt(cursors []changelog.Cursor) string { return resumeToken(cursors).Encode() }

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
	timeline := d.Fixed64()
	next := uint64(0)
	for len(d.Rest) > 0 && d.Err == nil {
		n := d.Uvarint()
		pos := d.Uvarint()
		if n == 0 || n > graph.NumSlots-next || pos >= 1<<63 {
			return nil, invalid("the token's slot ranges are malformed")
		}
		t = append(t, changelog.Cursor{
			Timeline: graph.Timeline(timeline),
			First:    graph.Slot(next),
			Last:     graph.Slot(next + n - 1),
			After:    graph.Position(pos),
		})
		next += n
	}

	if d.Err != nil || next != graph.NumSlots {
		return nil, invalid("the token's slot ranges are malformed")
	}
	return t, nil
}

// RequireUnchanged makes each mutation fail if its edge has a change that a watch would return after the resume
// token. The mutations must be valid in the schema.
func RequireUnchanged(ms []graph.Mutation, token string, schema *graph.Schema, timeline graph.Timeline) error {
	cursors, err := parseResumeToken(token)
	if err != nil || cursors == nil {
		return graph.Invalidf("unchanged_since", "an unmodified resume token of a watch", "the token is malformed")
	}
	if cursors[0].Timeline != timeline {
		return changelog.ErrRestored
	}

	for i, m := range ms {
		def, _ := schema.EdgeTypeByID(m.Type)
		src := m.Src
		if def.Symmetric {
			src = min(m.Src, m.Dst)
		}

		slot := graph.SlotOf(def.ForwardList(src).Vertex)
		at := sort.Search(len(cursors), func(j int) bool { return cursors[j].Last >= slot })
		ms[i].UnchangedFrom = cursors[at].After + 1
	}

	return nil
}
