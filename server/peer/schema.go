package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// A node must never get data before the schema that describes it. Every request therefore names the
// sender's schema, and a responder that has a newer one adds it to the response. The sender adopts
// it before it uses the response. This costs no round trip, and it does not depend on the catalog.

// SetMetadata makes the pool's clients keep the schema in meta up to date.
func (p *Pool) SetMetadata(meta *graph.Metadata) { p.meta.Store(meta) }

// exchangeSchema sends a request with the version of its schema, and adopts the schema in the response.
func (c *Client) exchangeSchema(
	ctx context.Context, req *peerv1.Request, send func() (*peerv1.Response, error),
) (*peerv1.Response, error) {
	var meta *graph.Metadata
	if c.meta != nil {
		meta = c.meta.Load()
	}

	req.SchemaVersion = graph.SchemaVersionFrom(ctx)
	if meta != nil {
		req.SchemaVersion = cmp.Or(req.SchemaVersion, meta.Schema().Version)
	}

	res, err := send()
	if err != nil {
		return res, err
	}
	if len(res.GetSchema()) == 0 {
		return res, nil
	}

	schema, err := graph.DecodeSchema(res.GetSchema())
	if err != nil {
		return nil, c.errMalformed(err)
	}
	if meta != nil {
		meta.ObserveSchema(schema)
	}
	return res, decodeError(c.node, res.GetError())
}

// checkSchema rejects a forwarded client request whose type IDs may mean something else in schema.
func checkSchema(schema *graph.Schema, req *peerv1.Request) error {
	if req.GetClass() == peerv1.Request_WRITE && req.GetDeliver() == nil {
		return schema.CheckVersion(req.GetSchemaVersion())
	}
	return nil // The sender of a read discards the result itself if its names have changed.
}

// retryIfOlder returns the error for a request that was served with the given schema or a later one. A request that
// is invalid here may be valid in the sender's schema, if that is newer. The sender must then try again.
func retryIfOlder(schema *graph.Schema, req *peerv1.Request, err error) error {
	if !errors.Is(err, graph.ErrInvalid) || !schema.OlderThan(req.GetSchemaVersion()) {
		return err
	}

	cause := graph.ErrNotFresh
	if req.GetClass() == peerv1.Request_WRITE {
		cause = kv.ErrNotLeader
	}
	return fmt.Errorf("this node does not have the schema of the request yet: %w", cause)
}

// withSchema adds schema to the result of req if the sender has an older one.
func withSchema(schema *graph.Schema, req *peerv1.Request, res *peerv1.Response, err error) (*peerv1.Response, error) {
	if schema.Version <= req.GetSchemaVersion() {
		return res, err
	}
	if err != nil || res == nil {
		res = &peerv1.Response{Error: encodeError(err)}
	}
	res.Schema = schema.Encode()
	return res, nil
}
