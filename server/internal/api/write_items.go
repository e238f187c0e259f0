package api

import (
	"context"
	"errors"
	"strings"

	"github.com/lianadb/liana/graph"
)

// The values in a batch often come from strangers, such as the time on a user's device. A bad value therefore fails
// only its item. A bad shape is a mistake in the program or the schema, and fails the request. A consumer that skips
// invalid items would otherwise drop a whole stream because of one misspelled name.

// isBadValue reports whether err concerns only a value of an item. The path of its field must start at that item.
func isBadValue(err error) bool {
	invalid, ok := errors.AsType[*graph.InvalidError](err)
	if !ok {
		return false
	}

	switch name, _, _ := strings.Cut(invalid.Field, "["); name {
	case "op", "type", "src_type", "dst_type", "update_mask", "conditions", "edge_time",
		"counter", "counter.metric", "counter.vertex.type", "vertex.type":
		return false
	}
	return true
}

// An itemDecoder converts and validates item i of a batch. Its errors name the fields relative to that item.
type itemDecoder[T any] func(sc schemaCodec, v graph.WriteValidator, i int, out *T) error

// An itemBatch holds the decoded items of a batch of writes.
type itemBatch[T any] struct {
	codec   schemaCodec
	valid   []T           // in the order of the request
	invalid map[int]error // by the index in the request
}

// decodeItems is like idCodec.write for the n items in the given field of a request. It adds only the string IDs of
// valid items to the dictionary. It returns the context to use for the write.
func decodeItems[T any](
	ctx context.Context, ids idCodec, field string, n int, decode itemDecoder[T],
) (_ context.Context, b itemBatch[T], err error) {
	if n > graph.MaxBatch {
		return ctx, b, batchSizeError(field, n)
	}
	if ctx, b.codec, err = ids.beginWrite(ctx); err != nil {
		return ctx, b, err
	}
	validator, err := ids.newValidator(b.codec.Schema)
	if err != nil {
		return ctx, b, err
	}

	items := make([]T, n)
	b.invalid = map[int]error{}
	decodeValid := func(sc schemaCodec) error {
		kept := 0
		for i := range n {
			if b.invalid[i] != nil {
				continue
			}

			switch err := decode(sc, validator, i, &items[kept]); {
			case err == nil:
				kept++
			case isBadValue(err):
				b.invalid[i] = err
			default:
				return graph.PrefixField(elementPath(field, i), err)
			}
		}

		b.valid = items[:kept]
		return nil
	}

	if err := decodeValid(b.codec); err != nil {
		return ctx, b, err
	}
	if !b.codec.hasStringIDs() {
		return ctx, b, nil
	}

	// An invalid item may have added an ID before its fault was found, so the IDs are collected again.
	if len(b.invalid) > 0 {
		b.codec.stringIDs = &requestIDs{Batch: ids.dict.NewBatch()}
		if err := decodeValid(b.codec); err != nil {
			return ctx, b, err
		}
	}

	err = b.codec.resolve(ctx, graph.ReadOptions{Level: graph.Linearizable}, decodeValid)
	return ctx, b, err
}

// withInvalidItems returns one result for each item of a request, given the results of its valid items. failed
// returns the result of an invalid one.
func withInvalidItems[R any](results []R, invalid map[int]error, failed func(error) R) []R {
	if len(invalid) == 0 {
		return results
	}

	all := make([]R, len(results)+len(invalid))
	for i := range all {
		if err := invalid[i]; err != nil {
			all[i] = failed(err)
			continue
		}

		all[i] = results[0]
		results = results[1:]
	}
	return all
}
