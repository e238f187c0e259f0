package api

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type tokenExtender interface {
	// ExtendToken merges result into session. session is the consistency token that the client sent,
	// and result is the token that the completed call produced. It returns false only if session is unchanged.
	ExtendToken(ctx context.Context, session, result *graph.Token, write bool) (modified bool)
}

// sessions parses the consistency tokens of requests. A token is parsed here, is passed to the backend as
// a *graph.Token, and is encoded again by session.extend.
type sessions struct {
	ids      idCodec
	schemas  graph.SchemaSource
	extender tokenExtender
	issuer   graph.Issuer
}

// stamp prepares a token for a client.
func (ss *sessions) stamp(t *graph.Token) { ss.issuer.Stamp(t, ss.ids.schema()) }

// allWritesToken returns a token with which a read sees both directions of every write that committed before
// the read began.
func (ss *sessions) allWritesToken() string {
	t := &graph.Token{Overflow: true, Undelivered: true}
	ss.stamp(t)
	return t.Encode()
}

// session holds the consistency options of one request. Token is nil if the client sent none of this cluster.
type session struct {
	graph.ReadOptions
	owner *sessions
	text  string // the token of a read as the client sent it
	write bool
	sc    schemaCodec // the codec that decoded a read
}

type readRequest interface{ GetConsistency() *pb.Consistency }

// read starts a read. It brings the schema up to date with the request's token, and then calls decode as
// idCodec.read does.
func (ss *sessions) read(ctx context.Context, req readRequest, decode func(schemaCodec) error) (s session, err error) {
	s.owner, s.text = ss, req.GetConsistency().GetToken()
	if s.ReadOptions, err = decodeConsistency(ss.issuer, req.GetConsistency()); err != nil {
		return s, err
	}

	if err := graph.RequireTokenSchema(ctx, ss.schemas, s.Token); err != nil {
		return s, err
	}

	// After the first page, string IDs are looked up linearizably. Otherwise a lagging replica might fail
	// to find an ID that was found for the first page.
	opts := s.ReadOptions
	if paged, ok := req.(interface{ GetPageToken() string }); ok && paged.GetPageToken() != "" {
		opts.Level = graph.Linearizable
	}
	s.sc, err = ss.ids.read(ctx, opts, decode)
	return s, err
}

// write starts a write. It need not update the schema, because a shard rejects a write whose names are outdated.
func (ss *sessions) write(token string) (s session, err error) {
	s.owner = ss
	s.write = true
	s.Token, err = ss.issuer.Parse(token)
	return s, err
}

// extend merges result, the consistency token from the backend, with the request's token. It
// returns the token to send to the client, which also requires the schema that the call has used.
func (s *session) extend(ctx context.Context, result *graph.Token) string {
	switch {
	case s.Token != nil:
		version := s.Token.SchemaVersion
		sameEpoch := s.Token.Epoch == s.owner.issuer.Epoch
		modified := s.owner.extender.ExtendToken(ctx, s.Token, result, s.write) || consistency.IsJoined(s.text)
		s.owner.stamp(s.Token)
		if !modified && !s.write && s.Token.SchemaVersion == version && sameEpoch {
			return s.text
		}
		return s.Token.Encode()
	case result == nil:
		return ""
	case result.Overflow && !s.write:
		// A token overflows if a read touches more hash slots than the token can track. That would force the
		// client's next read to be linearizable, so return an empty token instead, as ExtendToken does.
		result = new(graph.Token)
	}

	s.owner.stamp(result)
	return result.Encode()
}
