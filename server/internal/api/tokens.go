package api

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type tokenExtender interface {
	// ExtendToken adds result, the token of a completed call, to session, the token of its request.
	ExtendToken(ctx context.Context, session, result *graph.Token, write bool)
}

// Invoke calls a unary handler. If the request has a consistency token, Invoke validates it first
// and makes the token of the response cover it. Handlers return only the token of their own work.
func (s *Services) Invoke(ctx context.Context, req any, handle grpc.UnaryHandler) (any, error) {
	session, err := parseSession(req)
	if err != nil {
		return nil, err
	}
	resp, err := handle(ctx, req)
	if err != nil { // An INVERSE_PENDING error carries a token.
		rpcerr.UpdateMetadata(err, "token", func(token string) string { return session.extend(ctx, s.graph.backend, token) })
	} else if r, ok := resp.(tokenMessage); ok {
		if token := session.extend(ctx, s.graph.backend, r.GetToken()); token != r.GetToken() {
			m := r.ProtoReflect()
			m.Set(m.Descriptor().Fields().ByName("token"), protoreflect.ValueOfString(token))
		}
	}
	return resp, err
}

// tokenMessage is a write request or a response with a consistency token.
type tokenMessage interface {
	proto.Message
	GetToken() string
}

// session holds the consistency token of a request, or nil if there is none.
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

// extend returns the token for a response, given the token that the backend returned.
func (s session) extend(ctx context.Context, backend tokenExtender, result string) string {
	if s.token == nil {
		// Like ExtendToken, omit the positions of a large read, which would make the next read
		// linearizable. A short token has too few positions to overflow and is not worth parsing.
		if !s.write && len(result) > 4*graph.MaxTokenSlots {
			if t, err := graph.ParseToken(result); err == nil && t.Overflow {
				return (&graph.Token{Timeline: t.Timeline}).Encode()
			}
		}
		return result
	}
	backend.ExtendToken(ctx, s.token, resultToken(s.token, result), s.write)
	return s.token.Encode()
}

// resultToken parses a token from the backend. A completed write must not fail, so a malformed
// token becomes one that covers every write on the session's timeline.
func resultToken(session *graph.Token, text string) *graph.Token {
	t, err := graph.ParseToken(text)
	if err != nil {
		return &graph.Token{Timeline: session.Timeline, Overflow: true, Undelivered: true}
	}
	return t
}
