package cli

import (
	"context"
	"errors"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// ErrMalformedPage means that the columns of a packed page do not fit together.
var ErrMalformedPage = errors.New("the server has sent a malformed page of edges")

// ListEdges reads one page of a list, and returns its edges in the field Edges. It sets req.AllowPacked, which makes
// the page cheaper for both sides.
func ListEdges(
	ctx context.Context, g lianav1.GraphClient, req *lianav1.ListEdgesRequest,
) (*lianav1.ListEdgesResponse, error) {
	req.AllowPacked = true
	resp, err := g.ListEdges(ctx, req)
	if err != nil {
		return nil, err
	}

	if !resp.Unpack(req.GetVertex()) {
		return nil, ErrMalformedPage
	}
	return resp, nil
}
