package api

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// idCodec converts between the vertex IDs that clients use and the integer IDs that storage uses.
type idCodec struct {
	schema schemaFunc
	dict   *dictionary.Dictionary
	// newValidator serves decodeItems, which must validate an item before it adds its IDs to the dictionary.
	newValidator func(*graph.Schema) (graph.WriteValidator, error)
}

// read resolves the vertex IDs of a read request to internal IDs. It passes a codec to the decode
// callback, which must decode every vertex ID in the request, and then returns that codec.
//
// decode may run twice: once to collect the string IDs, and again after they have been looked up in one
// batch. It must decode the same IDs in the same order each time, and overwrite its earlier results.
func (c idCodec) read(
	ctx context.Context, opts graph.ReadOptions, decode func(schemaCodec) error,
) (schemaCodec, error) {
	sc := c.codec()
	if err := decode(sc); err != nil {
		return sc, err
	}
	if sc.stringIDs == nil {
		return sc, nil
	}

	return sc, sc.resolve(ctx, opts, decode)
}

// write resolves the vertex IDs of a write request, as idCodec.read does for reads. It returns the
// context to use for the write. It calls validate, if non-nil, before adding any new string IDs to
// the dictionary (see schemaCodec.creating), so that an invalid request changes nothing.
func (c idCodec) write(
	ctx context.Context, decode func(schemaCodec) error, validate func(*graph.Metadata) error,
) (context.Context, error) {
	ctx, sc, err := c.beginWrite(ctx)
	if err != nil {
		return ctx, err
	}

	if err := decode(sc); err != nil {
		return ctx, err
	}
	if !sc.hasStringIDs() {
		return ctx, nil
	}

	if validate != nil {
		if err := validate(c.dict.Meta()); err != nil {
			return ctx, err
		}
	}
	return ctx, sc.resolve(ctx, graph.ReadOptions{Level: graph.Linearizable}, decode)
}

// beginWrite returns the codec for a write request, and a context that ties the write to the codec's schema.
func (c idCodec) beginWrite(ctx context.Context) (context.Context, schemaCodec, error) {
	sc := c.codec()
	authorized := graph.SchemaVersionFrom(ctx)
	if authorized == 0 {
		return graph.WithSchemaVersion(ctx, sc.Version), sc, nil
	}

	if err := sc.CheckVersion(authorized); err != nil {
		return ctx, sc, err // The caller's key was checked against other names.
	}
	return ctx, sc, nil
}

// codec returns the codec for one request. It must be called before the request reads any data.
func (c idCodec) codec() schemaCodec {
	sc := c.schema.codec()
	for _, def := range sc.VertexTypes() {
		if def.StringIDs {
			sc.stringIDs = &requestIDs{Batch: c.dict.NewBatch()}
			break
		}
	}
	return sc
}

// requestIDs holds the string vertex IDs that appear in one request.
type requestIDs struct {
	*dictionary.Batch
	resolved  bool
	remaining []uint64 // resolved IDs that the second pass has not decoded yet
}

// resolve looks up the collected IDs in one batch. If changed is true, the first pass returned provisional IDs,
// and the caller must decode the same IDs again, in the same order, to get the final ones.
func (ids *requestIDs) resolve(ctx context.Context, opts graph.ReadOptions) (changed bool, err error) {
	changed, err = ids.Resolve(ctx, opts)
	ids.resolved = true
	if err != nil {
		return false, err
	}

	if changed {
		ids.remaining = ids.IDs()
	}
	return changed, nil
}

// hasStringIDs reports whether sc has decoded any string ID.
func (sc schemaCodec) hasStringIDs() bool {
	return sc.stringIDs != nil && len(sc.stringIDs.IDs()) > 0
}

// resolve looks up the string IDs that decode has collected, and calls decode again if that changes any of them.
func (sc schemaCodec) resolve(ctx context.Context, opts graph.ReadOptions, decode func(schemaCodec) error) error {
	changed, err := sc.stringIDs.resolve(ctx, opts)
	if err != nil {
		return err
	}
	if !changed {
		return nil
	}
	return decode(sc)
}

func (sc schemaCodec) decodeStringID(field string, t graph.VertexType, text string) (id uint64, err error) {
	if err := graph.ValidateStringID(field, text); err != nil {
		return 0, err
	}
	ids := sc.stringIDs
	exhausted := ids != nil && ids.resolved && len(ids.remaining) == 0
	switch {
	case ids == nil || exhausted:
		return 0, errors.New("bug: a string ID was decoded outside idCodec.read and idCodec.write")
	case ids.resolved:
		id = ids.remaining[0]
		ids.remaining = ids.remaining[1:]
		return id, nil
	default:
		return ids.Add(t, text, sc.create), nil
	}
}

// creating returns a copy of sc. If create is true, the copy assigns new internal IDs to unknown
// string vertex IDs. Pass true for operations that can write data for a new vertex.
func (sc schemaCodec) creating(create bool) schemaCodec {
	sc.create = create
	return sc
}

// decodeID returns the internal ID of a vertex of type t.
func (sc schemaCodec) decodeID(field string, t graph.VertexType, text string) (uint64, error) {
	if sc.StringIDs(t) {
		return sc.decodeStringID(field, t, text)
	}

	id, err := strconv.ParseUint(text, 10, 64)
	if err == nil {
		return id, graph.ValidateID(field, id)
	}

	limit := "0 to " + pb.FormatID(graph.MaxID)
	if text == "" {
		return 0, graph.Invalidf(field, limit, "is missing")
	}
	if strings.HasPrefix(text, sc.VertexTypeName(t)+":") {
		return 0, graph.Invalidf(field, limit, "%q includes the vertex type; pass only the part after the colon",
			rpcerr.Truncate(text, 64))
	}
	return 0, graph.Invalidf(field, limit,
		"%q is not an unsigned 64-bit integer; for other IDs, declare vertex type %q with `ids: string` "+
			"and run `liana schema put`, which drops the type's existing data",
		rpcerr.Truncate(text, 64), sc.VertexTypeName(t))
}

// decodeVertexID decodes v.Id like decodeID. field is the path of v in the request, for use in errors.
func (sc schemaCodec) decodeVertexID(field string, t graph.VertexType, v *pb.Vertex) (uint64, error) {
	id, err := sc.decodeID("id", t, v.GetId())
	if err != nil {
		return 0, graph.PrefixField(field, err)
	}
	return id, nil
}

// decodeIDs decodes a list of vertex IDs, which a request supplies either as strings (texts) or as
// integers (packed). field names the request field for the strings. The field for the integers has
// the same name with the prefix "packed_". The caller must have checked the number of IDs.
func (sc schemaCodec) decodeIDs(field string, t graph.VertexType, texts []string, packed []uint64) ([]uint64, error) {
	switch {
	case len(packed) == 0:
	case len(texts) > 0:
		return nil, graph.Invalidf("packed_"+field, field+" or packed_"+field, "cannot be combined with %s", field)
	case sc.StringIDs(t):
		texts = pb.FormatIDs(packed)
	default:
		for i, id := range packed {
			if graph.ValidateID("", id) != nil { // Format the field path only on failure.
				return nil, graph.ValidateID(elementPath("packed_"+field, i), id)
			}
		}
		return packed, nil
	}

	// The loop below reports an invalid string, and serves the second pass.
	isInvalid := func(text string) bool { return graph.ValidateStringID("", text) != nil }
	isFirstPass := sc.stringIDs != nil && !sc.stringIDs.resolved
	if sc.StringIDs(t) && isFirstPass && !slices.ContainsFunc(texts, isInvalid) {
		return sc.stringIDs.AddAll(t, texts, sc.create), nil
	}

	ids := make([]uint64, len(texts))
	for i, text := range texts {
		var err error
		if ids[i], err = sc.decodeID(field, t, text); err != nil {
			return nil, fieldMap{field, elementPath(field, i)}.rename(err)
		}
	}
	return ids, nil
}

// decodeVertices decodes the request field "vertices". The caller must have checked its length.
// The result reuses buf, which may be nil.
func (sc schemaCodec) decodeVertices(buf []graph.Vertex, b *pb.VertexBatch) (vertices []graph.Vertex, err error) {
	if err := checkVertexBatch(b); err != nil {
		return nil, err
	}

	vertices = slices.Grow(buf[:0], b.Len())[:b.Len()]
	if types := b.GetTypes(); len(types) == 1 {
		t, err := sc.decodeVertexType("vertices.types[0]", types[0])
		if err != nil {
			return nil, err
		}
		ids, err := sc.decodeIDs("ids", t, b.GetIds(), b.GetPackedIds())
		for i, id := range ids {
			vertices[i] = graph.Vertex{Type: t, ID: id}
		}
		return vertices, graph.PrefixField("vertices", err)
	}

	for i := range vertices {
		if vertices[i], err = sc.decodeVertex("v", b.At(i)); err != nil {
			fields := fieldMap{"v.type", elementPath("vertices.types", i), "v.id", elementPath("vertices.ids", i)}
			return nil, fields.rename(err)
		}
	}
	return vertices, nil
}

// checkVertexBatch checks that the lists in the request field "vertices" fit together.
func checkVertexBatch(b *pb.VertexBatch) error {
	isPacked := len(b.GetPackedIds()) > 0
	switch types := len(b.GetTypes()); {
	case types == 1 && isPacked && len(b.GetIds()) > 0:
		return graph.Invalidf("vertices.packed_ids", "ids or packed_ids", "cannot be combined with ids")
	case types == 1:
		return nil
	case isPacked:
		return graph.Invalidf("vertices.types", "one type for all packed_ids; use ids for several types",
			"the list has %d types", types)
	case types != len(b.GetIds()):
		return graph.Invalidf("vertices.types", "one type, or one for each element of ids",
			"the list has %d types", types)
	}
	return nil
}

// maxIntIDBytes is the length of the largest integer ID in decimal.
const maxIntIDBytes = 20

// maxIDBytes returns the maximum length of an ID of type t in a response.
func (sc schemaCodec) maxIDBytes(t graph.VertexType) int {
	if sc.StringIDs(t) {
		return graph.MaxStringID
	}
	return maxIntIDBytes
}
