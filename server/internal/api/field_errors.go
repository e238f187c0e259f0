package api

import (
	"errors"
	"fmt"
	"strings"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// maxKnownNames limits how many valid names are listed in the error for an unknown name.
const maxKnownNames = 8

func unknownNameError(field, name, kind string, known []string) error {
	limit := "none"
	if len(known) > 0 {
		limit = strings.Join(known[:min(len(known), maxKnownNames)], ", ")
	}
	if len(known) > maxKnownNames {
		limit += ", ..."
	}
	if name == "" {
		return graph.Invalidf(field, limit, "is missing")
	}
	return graph.Invalidf(field, limit, "unknown %s %q", kind, rpcerr.Truncate(name, 64))
}

// fieldMap translates the field paths in a backend's validation errors, such as
// mutations[0].src_id, to the paths that the client wrote, such as edge.src.id. It holds
// alternating old and new path prefixes.
type fieldMap []string

func (p fieldMap) rename(err error) error {
	invalidErr, ok := errors.AsType[*graph.InvalidError](err)
	if !ok {
		return err
	}
	for i := 0; i+1 < len(p); i += 2 {
		rest, ok := strings.CutPrefix(invalidErr.Field, p[i])
		if ok && (rest == "" || rest[0] == '.' || rest[0] == '[') {
			return invalidErr.WithField(p[i+1] + rest)
		}
	}
	return err
}

// batchSizeError reports an oversized batch. An empty one is valid, and has no results.
func batchSizeError(field string, n int) error {
	return graph.Invalidf(field, fmt.Sprintf("at most %d", graph.MaxBatch), "the list has %d elements", n)
}

func elementPath(field string, i int) string { return fmt.Sprintf("%s[%d]", field, i) }
