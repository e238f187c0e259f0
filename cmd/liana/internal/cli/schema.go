package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"unicode/utf8"

	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxIDBytes is the API's limit on the length of a string ID.
const maxIDBytes = 256

// FetchSchema returns the schema of the server. It fails if the schema has an option that this
// client does not know, because the option could change the meaning of the data.
func FetchSchema(ctx context.Context, admin lianav1.AdminClient) (*graph.Schema, error) {
	response, err := admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return nil, err
	}
	schema, err := graph.ReadSchema([]byte(response.GetYaml()))
	if err != nil {
		return nil, fmt.Errorf("cannot read the schema of the server; use a client of the same version: %w", err)
	}
	return schema, nil
}

// HasStringIDs reports whether the schema declares the named vertex type with "ids: string".
func HasStringIDs(schema *graph.Schema, vertexType string) bool {
	t, ok := schema.VertexType(vertexType)
	return ok && schema.StringIDs(t)
}

// CanonicalID validates a vertex ID and normalizes it in the same way as the server. It strips
// leading zeros from an integer ID and leaves a string ID unchanged.
func CanonicalID(id string, stringIDs bool) (string, error) {
	switch {
	case id == "":
		return "", errors.New("the id is empty")
	case !stringIDs:
		return canonicalInteger(id)
	case len(id) > maxIDBytes:
		return "", fmt.Errorf("the id is %d bytes long; the limit is %d", len(id), maxIDBytes)
	case !utf8.ValidString(id):
		return "", fmt.Errorf("id %q is not valid UTF-8; convert it to UTF-8, or to hexadecimal if it is binary", id)
	}
	return id, nil
}

func canonicalInteger(id string) (string, error) {
	const remedy = "for such IDs, the vertex type needs `ids: string` in the schema"
	n, err := ParseDecimal(id)
	switch {
	case errors.Is(err, strconv.ErrSyntax):
		return "", fmt.Errorf("id %q is not an unsigned decimal number; %s", id, remedy)
	case err != nil || n > graph.MaxID:
		return "", fmt.Errorf("id %s is outside 0 to %d, the range of integer IDs; %s", id, uint64(graph.MaxID), remedy)
	case id[0] == '0':
		return lianav1.FormatID(n), nil
	}
	return id, nil
}

// ParseDecimal is equivalent to strconv.ParseUint(text, 10, 64), but faster. Parsing IDs is a large
// part of the cost of a bulk load.
func ParseDecimal(text string) (n uint64, err error) {
	const safeDigits = 19 // A number of this length cannot overflow.
	if text == "" || len(text) > safeDigits {
		return strconv.ParseUint(text, 10, 64)
	}
	for i := range len(text) {
		digit := text[i] - '0'
		if digit > 9 {
			return strconv.ParseUint(text, 10, 64)
		}
		n = n*10 + uint64(digit)
	}
	return n, nil
}
