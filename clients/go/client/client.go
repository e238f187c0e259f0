package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Client reads and writes edges and counters. It is safe for concurrent use. Its reads may be up to
// a second old by default. Use a [Session] or [Client.Linearizable] for stronger guarantees.
type Client struct {
	conn         *Conn
	graph        pb.GraphClient
	counters     pb.CountersClient
	session      *Session // nil outside a session
	linearizable bool
	maxStaleness time.Duration
}

// New returns a client. It connects on first use, so it fails only if cfg is invalid.
func New(cfg Config) (*Client, error) {
	conn, err := Dial(cfg)
	if err != nil {
		return nil, err
	}
	return &Client{
		conn:         conn,
		graph:        pb.NewGraphClient(packedConn{conn}),
		counters:     pb.NewCountersClient(conn),
		maxStaleness: cfg.MaxStaleness,
	}, nil
}

// Close closes the connection, which all sessions of the client share. On a Session it does nothing.
func (c *Client) Close() error {
	if c.session != nil {
		return nil
	}
	return c.conn.Close()
}

// Conn returns the underlying connection, for use with generated gRPC stubs. Calls made directly on
// the connection do not use or update a Session.
func (c *Client) Conn() *Conn { return c.conn }

// Linearizable returns a view of c whose reads include every write that was acknowledged before
// they started. These reads bypass the cache.
func (c *Client) Linearizable() *Client {
	view := *c
	view.linearizable = true
	return &view
}

// WithMaxStaleness returns a view of c whose reads may return data that is up to d old while no newer copy can be
// reached, such as during the loss of the primary region. The reads of a Session still include its writes, and a
// Linearizable view ignores d. If d is 0, the view has no such limit, so a read needs a current
// copy. Any other d must be 1 second to 24 hours, or reads fail with ErrInvalid.
func (c *Client) WithMaxStaleness(d time.Duration) *Client {
	view := *c
	view.maxStaleness = d
	return &view
}

// consistency returns the options of a read with the given token, or nil if it needs none.
func (c *Client) consistency(token string) *pb.Consistency {
	switch {
	case c.linearizable:
		return &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE, Token: token}
	case token == "" && c.maxStaleness == 0:
		return nil
	}
	return &pb.Consistency{Token: token, MaxStalenessMs: uint32(c.maxStaleness.Milliseconds())}
}

// Session is a Client whose reads include all of its earlier writes, on any node. It is cheap to
// create and safe for concurrent use. A token from another cluster starts an empty session.
type Session struct {
	*Client
	view   Client // what Client points to
	tokens tokenList

	mu     sync.Mutex  // guards header
	header http.Header // if non-nil, receives the cookie
	secure bool
}

// Session resumes a session from a token that [Session.Token] returned. If token is empty or
// malformed, it starts a new session, so that a damaged cookie cannot lock a user out.
func (c *Client) Session(token string) *Session {
	s := &Session{view: *c}
	s.Client = &s.view
	s.view.session = s
	if token != "" && isTokenText(token) {
		s.tokens.start(token)
	}
	return s
}

// Token returns the state of the session as URL-safe text of at most 3,000 bytes. It is not a secret.
// Save it after each write.
func (s *Session) Token() string {
	token, _ := s.tokens.current()
	return token
}

// CookieName is the name of the cookie that HTTPSession uses.
const CookieName = "liana_session"

// HTTPSession resumes the session stored in r's cookie, and sets an updated cookie on w after each
// write to Liana. Finish those writes before you start writing the HTTP response. If concurrent
// requests from one browser write to Liana, the browser keeps only the last response's cookie, so
// later reads may miss the other requests' writes.
func (c *Client) HTTPSession(w http.ResponseWriter, r *http.Request) *Session {
	var token string
	if cookie, err := r.Cookie(CookieName); err == nil {
		token = cookie.Value
	}
	s := c.Session(token)
	s.header = w.Header()
	s.secure = r.TLS != nil
	return s
}

// saveCookie stores the session token in the HTTP response's cookie. It is called only after writes.
// Otherwise the response to a slow read could overwrite the newer cookie from a later write.
func (s *Session) saveCookie() {
	if s.header == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	cookie := http.Cookie{
		Name:     CookieName,
		Value:    s.Token(),
		Path:     "/",
		HttpOnly: true,
		Secure:   s.secure,
		SameSite: http.SameSiteLaxMode,
	}
	others := slices.DeleteFunc(s.header["Set-Cookie"], func(line string) bool {
		return strings.HasPrefix(line, CookieName+"=")
	})
	s.header["Set-Cookie"] = append(others, cookie.String())
}

// response is a message that has a consistency token.
type response interface{ GetToken() string }

// rpc is a method of a generated stub.
type rpc[Req any, Resp response] func(context.Context, Req, ...grpc.CallOption) (Resp, error)

// rpcInto is like a method of a generated stub, but decodes each response into resp instead of a new message.
func rpcInto[Req any, Resp response](conn *Conn, method string, resp Resp) rpc[Req, Resp] {
	return func(ctx context.Context, req Req, _ ...grpc.CallOption) (Resp, error) {
		if err := conn.Invoke(ctx, method, req, resp, stubOptions...); err != nil {
			var none Resp
			return none, err
		}
		return resp, nil
	}
}

// stubOptions holds the options that a generated stub adds.
var stubOptions = []grpc.CallOption{grpc.StaticMethod()}

// read sets *field to the client's consistency options and then sends req. field must point to the
// Consistency field of req.
func read[Req any, Resp response](
	ctx context.Context, c *Client, call rpc[Req, Resp], req Req, field **pb.Consistency,
) (Resp, error) {
	if err := checkMaxStaleness(c.maxStaleness); err != nil {
		var none Resp
		return none, err
	}
	if c.session == nil {
		*field = c.consistency("")
		return call(ctx, req)
	}

	for retried := false; ; retried = true {
		token, version := c.session.tokens.current()
		*field = c.consistency(token)
		resp, err := call(ctx, req)
		if err == nil {
			c.session.tokens.replace(version, resp.GetToken())
			return resp, nil
		}

		unusable := isInvalidToken(err) || errors.Is(err, ErrWrongCluster)
		if token == "" || retried || !unusable {
			return resp, err
		}
		c.session.tokens.discard(version)
	}
}

// write sets *field to the session's token, if c has a session, and then sends req. field must
// point to the token field of req.
func write[Req any, Resp response](
	ctx context.Context, c *Client, call rpc[Req, Resp], req Req, field *string,
) (Resp, error) {
	if c.session == nil {
		return call(ctx, req)
	}

	for retried := false; ; retried = true {
		sent, version := c.session.tokens.current()
		*field = cmp.Or(sent, emptyToken) // The server compacts its token only if the request has one.
		resp, err := call(ctx, req)
		if sent != "" && !retried && isInvalidToken(err) {
			c.session.tokens.discard(version)
			continue
		}

		received := resp.GetToken()
		if e, ok := asError(err); ok {
			received = e.Metadata["token"] // set for ErrInversePending
		}
		if received != "" {
			c.session.tokens.replace(version, received)
			c.session.saveCookie()
		}
		return resp, err
	}
}
