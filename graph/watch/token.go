package watch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sort"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv/timeline"
	"github.com/lianadb/liana/kv/wire"
)

// resumeToken holds cursors for ascending ranges that cover all slots. Its encoding is
//
//	base64url( version [1] | cluster tag [8] | n × (slot count, position, timeline) (uvarint) | CRC-32C [4] )
type resumeToken []changelog.Cursor

const (
	watchTokenVersion = 2
	maxWatchToken     = 96 << 10 // characters; enough for one range per slot
)

func (t resumeToken) Encode(cluster graph.ClusterTag) string {
	b := []byte{watchTokenVersion}
	b = binary.BigEndian.AppendUint64(b, uint64(cluster))
	for _, p := range t {
		b = binary.AppendUvarint(b, uint64(p.Last-p.First)+1)
		b = binary.AppendUvarint(b, uint64(p.After))
		b = binary.AppendUvarint(b, uint64(p.Timeline))
	}
	return consistency.EncodeText(b)
}

// TokenAt returns the resume token that continues at the cursors, which must cover all slots in order.
func TokenAt(cluster graph.ClusterTag, cursors []changelog.Cursor) string {
	return resumeToken(cursors).Encode(cluster)
}

// errWrongCluster rejects a resume token, because the cluster may lack changes that the consumer has seen.
var errWrongCluster = fmt.Errorf("%w; discard the data that was built from its changes, and start again without it",
	graph.ErrWrongCluster)

// parseResumeToken decodes a token of the given cluster. It returns nil for "".
func parseResumeToken(cluster graph.ClusterTag, text string) (t resumeToken, err error) {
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
	issuer := graph.ClusterTag(d.Fixed64())
	next := uint64(0)
	for len(d.Rest) > 0 && d.Err == nil {
		n := d.Uvarint()
		pos := d.Uvarint()
		id := d.Uint32()
		if n == 0 || n > graph.NumSlots-next || pos >= 1<<63 {
			return nil, invalid("the token's slot ranges are malformed")
		}
		t = append(t, changelog.Cursor{
			First:    graph.Slot(next),
			Last:     graph.Slot(next + n - 1),
			After:    graph.Position(pos),
			Timeline: timeline.ID(id),
		})
		next += n
	}

	if d.Err != nil || next != graph.NumSlots {
		return nil, invalid("the token's slot ranges are malformed")
	}
	if issuer != cluster {
		return nil, errWrongCluster
	}
	return t, nil
}

// RequireUnchanged makes each mutation fail if its edge has a change that a watch would return after the resume
// token. The mutations must be valid in the schema.
func RequireUnchanged(ms []graph.Mutation, token string, schema *graph.Schema, cluster graph.ClusterTag) error {
	cursors, err := parseResumeToken(cluster, token)
	if errors.Is(err, graph.ErrWrongCluster) {
		return graph.ErrWrongCluster
	}
	if err != nil || cursors == nil {
		return graph.Invalidf("unchanged_since", "an unmodified resume token of a watch", "the token is malformed")
	}

	for i, m := range ms {
		def, _ := schema.EdgeTypeByID(m.Type)
		list, _ := def.Locate(m.Src, m.Dst)
		slot := graph.SlotOf(list.Vertex)
		at := sort.Search(len(cursors), func(j int) bool { return cursors[j].Last >= slot })
		ms[i].UnchangedFrom = cursors[at].After + 1
	}

	return nil
}
