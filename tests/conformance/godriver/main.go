// Command godriver is the conformance driver of the Go client. It reads requests from standard input and
// writes responses to standard output, as clients/README.md describes.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

func main() {
	d := &driver{out: json.NewEncoder(os.Stdout), clients: map[string]*namedClient{}}
	for in := json.NewDecoder(os.Stdin); ; {
		var req protocol.Request
		if err := in.Decode(&req); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatalf("invalid request: %v", err)
		}
		go func() {
			resp, err := d.handle(req)
			if err != nil {
				failure := describe(err)
				failure.Quota = resp.Quota // The result of a rejected write has the state of its quota.
				resp = protocol.Response{Error: failure}
			}
			d.respond(req, resp)
		}()
	}
}

type driver struct {
	mu      sync.Mutex // guards all fields, and the sessions of the clients
	out     *json.Encoder
	clients map[string]*namedClient
}

type namedClient struct {
	*client.Client
	sessions map[string]*client.Session
	open     context.Context // ends the watches when the client is closed
	cancel   context.CancelFunc
	observed atomic.Int64 // the calls whose end the observer has seen
}

func (d *driver) respond(req protocol.Request, resp protocol.Response) {
	d.mu.Lock()
	defer d.mu.Unlock()
	resp.ID = req.ID
	if err := d.out.Encode(resp); err != nil {
		log.Fatalf("cannot write a response: %v", err)
	}
}

func (d *driver) handle(req protocol.Request) (resp protocol.Response, err error) {
	if req.Op == "connect" {
		return resp, d.connect(req)
	}

	named, session, err := d.lookUp(req)
	if err != nil {
		return resp, err
	}

	c := named.Client
	if session != nil {
		c = session.Client
	}
	if req.Linearizable {
		c = c.Linearizable()
	}
	if req.MaxStalenessMillis != nil {
		c = c.WithMaxStaleness(time.Duration(*req.MaxStalenessMillis) * time.Millisecond)
	}

	switch req.Op {
	case "close":
		named.cancel()
		return resp, named.Close()
	case "session", "token":
		if session == nil {
			return resp, fmt.Errorf("the operation %q requires a session", req.Op)
		}
		return protocol.Response{Token: session.Token()}, nil
	case "watch":
		return resp, watch(named.open, c, req, func(resp protocol.Response) { d.respond(req, resp) })
	case "wait":
		return resp, waitForJob(named.open, c, req)
	case "observed":
		return protocol.Response{Calls: named.observed.Load()}, nil
	case "methods":
		return protocol.Response{IDs: methodNames()}, nil
	}

	timeout := time.Duration(cmp.Or(req.TimeoutMillis, 5000)) * time.Millisecond
	ctx, cancel := context.WithTimeout(named.open, timeout)
	defer cancel()
	return call(ctx, c, req)
}

func waitForJob(ctx context.Context, c *client.Client, req protocol.Request) error {
	if req.MaxWaitMillis != 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(req.MaxWaitMillis)*time.Millisecond)
		defer cancel()
	}

	_, err := c.WaitForJob(ctx, vertex(req.Vertex))
	return err
}

// lookUp returns the client of a request, and its session if it names one. A "session" request creates
// the session, and a "close" request forgets the client.
func (d *driver) lookUp(req protocol.Request) (*namedClient, *client.Session, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	c := d.clients[req.Client]
	if c == nil {
		return nil, nil, fmt.Errorf("unknown client %q", req.Client)
	}

	switch req.Op {
	case "close":
		delete(d.clients, req.Client)
	case "session":
		c.sessions[req.Session] = c.Session(req.Token)
	}

	if req.Session == "" {
		return c, nil, nil
	}
	if c.sessions[req.Session] == nil {
		return nil, nil, fmt.Errorf("unknown session %q", req.Session)
	}
	return c, c.sessions[req.Session], nil
}

func (d *driver) connect(req protocol.Request) error {
	cfg := client.Config{
		Addrs:           req.Addrs,
		APIKey:          req.APIKey,
		MaxWaitingCalls: req.MaxWaitingCalls,
	}
	if req.MaxStalenessMillis != nil {
		cfg.MaxStaleness = time.Duration(*req.MaxStalenessMillis) * time.Millisecond
	}

	named := &namedClient{sessions: map[string]*client.Session{}}
	if req.Traceparent != "" {
		cfg.Observer = func(context.Context, string) (string, func(error)) {
			return req.Traceparent, func(error) { named.observed.Add(1) }
		}
	}

	if req.CAFile != "" {
		pem, err := os.ReadFile(req.CAFile)
		if err != nil {
			return err
		}
		if cfg.TLS = (&tls.Config{RootCAs: x509.NewCertPool()}); !cfg.TLS.RootCAs.AppendCertsFromPEM(pem) {
			return fmt.Errorf("%s has no certificate", req.CAFile)
		}
	}

	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	named.Client = c
	named.open, named.cancel = context.WithCancel(context.Background())

	d.mu.Lock()
	defer d.mu.Unlock()
	d.clients[req.Client] = named
	return nil
}

func describe(err error) *protocol.Error {
	out := &protocol.Error{Kind: "other", Message: err.Error()}
	if e, ok := errors.AsType[*client.Error](err); ok {
		out.Reason = e.Reason
		out.Metadata = e.Metadata
	}

	for _, k := range []struct {
		err  error
		kind string
	}{
		{client.ErrOutcomeUnknown, "outcome_unknown"},
		{client.ErrInversePending, "inverse_pending"},
		{client.ErrInvalid, "invalid"},
		{client.ErrNotFound, "not_found"},
		{client.ErrQuotaExceeded, "quota_exceeded"},
		{client.ErrConditionFailed, "condition_failed"},
		{client.ErrListFull, "list_full"},
		{client.ErrLabelLimit, "label_limit"},
		{client.ErrWriteTooOld, "write_too_old"},
		{client.ErrVertexInactive, "vertex_inactive"},
		{client.ErrVertexBusy, "vertex_busy"},
		{client.ErrChangesTrimmed, "changes_trimmed"},
		{client.ErrUnauthorized, "unauthorized"},
		{client.ErrWrongCluster, "wrong_cluster"},
		{client.ErrUnavailable, "unavailable"},
	} {
		if errors.Is(err, k.err) {
			out.Kind = k.kind
			break
		}
	}

	return out
}
