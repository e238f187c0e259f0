package lianav1

import "google.golang.org/protobuf/proto"

// PackedExportHeader is the gRPC header with which a caller says that it reads ExportEdgesResponse.Packed. Its value is
// "1". See PackedStringsHeader for why it is not a field.
const PackedExportHeader = "liana-packed-export"

// Unpack replaces r.Packed, if it is present, with r.Edges. The edges of a run then share their source. Unpack returns
// false if the message is malformed.
func (r *ExportEdgesResponse) Unpack() (ok bool) {
	if r.GetPacked() == nil {
		return true
	}

	r.Edges, ok = r.Packed.edges()
	r.Packed = nil
	return ok
}

// edges merges the runs of all groups.
func (p *PackedExport) edges() (edges []*Edge, ok bool) {
	runs := make([][][]*Edge, len(p.Groups)) // by group, without those that have been merged
	for i, group := range p.Groups {
		if runs[i], ok = group.runs(); !ok {
			return nil, false
		}
	}

	for _, i := range p.Order {
		if uint64(i) >= uint64(len(runs)) || len(runs[i]) == 0 {
			return nil, false
		}
		edges = append(edges, runs[i][0]...)
		runs[i] = runs[i][1:]
	}

	for _, rest := range runs {
		if len(rest) > 0 {
			return nil, false
		}
	}
	return edges, true
}

// runs returns the edges of each run.
func (p *PackedRuns) runs() (_ [][]*Edge, ok bool) {
	ids := joinIDs(p.GetSrcIds(), p.GetSrcStringIds())
	var packed PackedEdges
	if len(ids) != len(p.GetLengths()) || proto.Unmarshal(p.GetEdges(), &packed) != nil || packed.Incoming {
		return nil, false
	}

	rest, ok := packed.edges(nil)
	if !ok {
		return nil, false
	}

	runs := make([][]*Edge, len(ids))
	sources := make([]Vertex, len(ids))
	for i, length := range p.GetLengths() {
		if uint64(length) > uint64(len(rest)) {
			return nil, false
		}
		runs[i], rest = rest[:length], rest[length:]

		sources[i].Type, sources[i].Id = p.SrcType, ids[i]
		for _, e := range runs[i] {
			e.Src = &sources[i]
		}
	}
	return runs, len(rest) == 0
}
