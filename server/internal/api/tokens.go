package api

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type tokenExtender interface {
	// ExtendToken merges result into session. session is the consistency token that the client sent,
	// and result is the token that the completed call produced.
	ExtendToken(ctx context.Context, session, result *graph.Token, write bool)
}

// Invoke calls a unary handler. If the request has a consistency token, Invoke validates the token
// first and afterward merges it into the response's token. A handler therefore only needs to return
// a token for its own reads and writes.
func (s *Services) Invoke(ctx context.Context, req any, handle grpc.UnaryHandler) (any, error) {
	session, err := parseSession(req)
	if err != nil {
		return nil, err
	}
	if !session.write { // A shard rejects a write whose names are outdated.
		if err := graph.RequireTokenSchema(ctx, s.graph.schemas, session.token); err != nil {
			return nil, err
		}
	}
	resp, err := handle(ctx, req)
	if err != nil { // An INVERSE_PENDING error carries a token.
		rpcerr.UpdateMetadata(err, "token", func(token string) string { return session.extend(ctx, &s.graph, token) })
	} else if r, ok := resp.(tokenMessage); ok {
		if token := session.extend(ctx, &s.graph, r.GetToken()); token != r.GetToken() {
			m := r.ProtoReflect()
			m.Set(m.Descriptor().Fields().ByName("token"), protoreflect.ValueOfString(token))
		}
	}
	return resp, err
}

// tokenMessage is a message that has a top-level consistency token field, such as a write request
// or a response.
type tokenMessage interface {
	proto.Message
	GetToken() string
}

// session holds the consistency token that the client sent with a request. token is nil if the
// client sent none.
type session struct {
	token *graph.Token
	write bool
}

func parseSession(req any) (s session, err error) {
	switch req := req.(type) {
	case interface{ GetConsistency() *pb.Consistency }:
		if s.token, err = graph.ParseToken(req.GetConsistency().GetToken()); err != nil {
			err = prefixField("consistency", err)
		}
	case tokenMessage:
		s.write = true
		s.token, err = graph.ParseToken(req.GetToken())
	}
	return s, err
}

// extend merges result, the consistency token from the backend, with the request's token. It
// returns the token to send to the client, which also requires the schema that the call has used.
func (s session) extend(ctx context.Context, service *graphService, result string) string {
	if s.token == nil {
		// A token overflows if a read touches more hash slots than the token can track. That would force the
		// client's next read to be linearizable, so return an empty token instead, as ExtendToken does.
		if !s.write && consistency.Overflowed(result) {
			if t, err := graph.ParseToken(result); err == nil {
				return (&graph.Token{Timeline: t.Timeline}).Encode()
			}
		}
		return service.schema().StampTokenText(result)
	}
	service.backend.ExtendToken(ctx, s.token, resultToken(s.token, result), s.write)
	service.schema().StampToken(s.token)
	return s.token.Encode()
}

// resultToken parses a consistency token from the backend. It returns no error, because a completed
// write must not be reported as failed. If text is malformed, it returns a conservative token that
// makes later reads include all earlier writes.
func resultToken(session *graph.Token, text string) *graph.Token {
	t, err := graph.ParseToken(text)
	if err != nil {
		return &graph.Token{Timeline: session.Timeline, Overflow: true, Undelivered: true}
	}
	return t
}
