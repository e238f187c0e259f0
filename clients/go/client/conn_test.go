package client_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type fakeNode struct {
	addr   string
	health *health.Server
}

// serve starts a server that passes every call to handle, one at a time.
func serve[Req any](t *testing.T, handle func(*Req, grpc.ServerStream) error, opts ...grpc.ServerOption) fakeNode {
	var mu sync.Mutex
	srv := grpc.NewServer(append(opts, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		req := new(Req)
		if err := s.RecvMsg(req); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		return handle(req, s)
	}))...)
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	n := fakeNode{listener.Addr().String(), health.NewServer()}
	healthpb.RegisterHealthServer(srv, n.health)
	go func() { _ = srv.Serve(listener) }()
	t.Cleanup(srv.Stop)
	return n
}

// scripted returns the error for a letter of a test script, or nil for the letters C (changed) and N
// (not changed).
func scripted(letter byte) *client.Error {
	return map[byte]*client.Error{
		'R': client.ItemError("NO_LEADER", "", true), 'U': client.ItemError("OUTCOME_UNKNOWN", "", false),
		'P': client.ItemError("INVERSE_PENDING", "", false),
		'F': client.ItemError("FORBIDDEN", "", false), 'Q': client.ItemError("QUOTA_EXCEEDED", "", false),
		'L': client.ItemError("CONNECTION_LOST", "", true), 'T': {Code: codes.Unavailable},
		'I': client.ItemError("CONDITION_FAILED", "", false), 'O': client.ItemError("WRITE_TOO_OLD", "", false),
		'M': client.ItemError("LABEL_LIMIT_EXCEEDED", "", false),
		'X': {Code: codes.ResourceExhausted},
	}[letter]
}

func TestWriteRetries(t *testing.T) {
	for _, tc := range []struct {
		script string // one letter per expected attempt
		noIDs  bool
		want   string
	}{
		{"RUTC", false, "OK"}, {"LPC", false, "OK"}, {"RF", false, "FORBIDDEN"},
		{"UF", false, "OUTCOME_UNKNOWN"}, {"TRF", false, "OUTCOME_UNKNOWN"}, {"PUF", false, "INVERSE_PENDING"},
		{"UQ", false, "QUOTA_EXCEEDED"}, {"UI", false, "CONDITION_FAILED"}, {"UO", false, "WRITE_TOO_OLD"},
		{"UM", false, "LABEL_LIMIT_EXCEEDED"},
		{"RC", true, "OK"}, {"U", true, "OUTCOME_UNKNOWN"}, {"T", true, "OUTCOME_UNKNOWN"},
		{"L", true, "OUTCOME_UNKNOWN"},
		{"P", true, "INVERSE_PENDING"},
	} {
		t.Run(tc.script, func(t *testing.T) {
			ids := make(chan string, 10)
			n := serve(t, func(req *pb.ToggleEdgeRequest, s grpc.ServerStream) error {
				if w := req.Writer; w == nil {
					ids <- ""
				} else {
					want(t, "true", w.AgeMillis > 0 == (len(ids) > 0))
					ids <- fmt.Sprint(w.IdHigh, w.IdLow, w.Sequence)
				}
				if err := scripted((tc.script + "C")[len(ids)-1]); err != nil {
					return err
				}
				return s.SendMsg(&pb.ToggleEdgeResponse{})
			})
			req := &pb.ToggleEdgeRequest{}
			_, err := newClient(t, client.Config{
				Addrs: []string{n.addr}, DisableWriterIDs: tc.noIDs,
			}).Stub().ToggleEdge(t.Context(), req)
			want(t, tc.want+" true true", reasonOf(err), len(ids) == len(tc.script), req.Writer == nil)
			for first := <-ids; len(ids) > 0; {
				want(t, "true true", <-ids == first, first == "" == tc.noIDs)
			}
		})
	}
}

func TestBatchRetries(t *testing.T) {
	outcomes := map[byte]pb.Outcome{
		'C': pb.Outcome_CHANGED, 'N': pb.Outcome_UNCHANGED, 'U': pb.Outcome_OUTCOME_UNKNOWN, 'R': pb.Outcome_FAILED,
		'F': pb.Outcome_FAILED,
		'Q': pb.Outcome_FAILED,
	}
	for _, tc := range []struct {
		name     string
		noIDs    bool
		attempts string // "sources:results" per attempt; a leading ! fails the whole call
		want     string
	}{
		{
			"with an ID, the whole batch is repeated", false, "abb:CRR abb:RUU abb:NCN",
			"[CHANGED CHANGED UNCHANGED] +++",
		},
		{
			"without an ID, failed items are repeated", true, "abab:CRFR bb:CR b:N",
			"[CHANGED CHANGED FAILED UNCHANGED] +++",
		},
		{"an overtaken item is not repeated", true, "aab:RCR b:C", "[FAILED CHANGED CHANGED] ++"},
		{"an overtaken item stops a batch with an ID", false, "aab:RCR", "[FAILED CHANGED FAILED] +"},
		{"a failure keeps an unknown outcome", false, "ab:!T ab:CF", "[CHANGED OUTCOME_UNKNOWN] +"},
		{"a failed call keeps earlier results", false, "abc:CUR abc:!F", "[CHANGED OUTCOME_UNKNOWN FAILED] +"},
		{"a rejection that the server remembers is final", false, "ab:QU ab:!T ab:!F", "[FAILED OUTCOME_UNKNOWN] +"},
		{"an item gets a reason if the call's error has none", false, "ab:CR ab:!X", "[CHANGED FAILED] +"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			attempts := strings.Fields(tc.attempts + " none:!F")
			n := serve(t, func(req *pb.MutateEdgesRequest, s grpc.ServerStream) error {
				sources, results, _ := strings.Cut(attempts[0], ":")
				attempts = attempts[1:]
				want(t, sources, strings.Join(convert(req.Mutations, (*pb.Mutation).GetSrcId), ""))
				if results[0] == '!' {
					return scripted(results[1])
				}
				resp := &pb.MutateEdgesResponse{Token: req.Token + "+"}
				for i, letter := range []byte(results) {
					resp.Outcomes = append(resp.Outcomes, outcomes[letter])
					if e := scripted(letter); e != nil {
						resp.Errors = append(resp.Errors,
							&pb.ItemError{Index: uint32(i), Reason: e.Reason, Retryable: letter == 'R'})
					}
				}
				return s.SendMsg(resp)
			})
			sources, _, _ := strings.Cut(tc.attempts, ":")
			req := &pb.MutateEdgesRequest{Mutations: convert(strings.Split(sources, ""),
				func(id string) *pb.Mutation { return &pb.Mutation{SrcId: id} })}
			resp := must(newClient(t, client.Config{
				Addrs: []string{n.addr}, DisableWriterIDs: tc.noIDs,
			}).Stub().MutateEdges(t.Context(), req))
			want(t, tc.want, resp.Outcomes, resp.Token)
			for _, e := range resp.Errors {
				want(t, "true", e.Reason != "")
			}
		})
	}
}

func TestUnknownEdgeWriteWithoutIDIsNotRepeated(t *testing.T) {
	var attempts atomic.Int64
	n := serve(t, func(_ *emptypb.Empty, s grpc.ServerStream) error {
		return scripted("UF"[min(attempts.Add(1), 2)-1])
	})
	c, ctx := newClient(t, client.Config{Addrs: []string{n.addr}, DisableWriterIDs: true}), t.Context()
	for _, conditions := range [][]client.Condition{{client.Absent("block")}, nil} {
		wantError(t, errorOf(c.AddEdge(ctx, client.Edge{}, client.If(conditions...))), client.ErrOutcomeUnknown)
		want(t, "1", attempts.Swap(0))
		wantError(t, errorOf(c.MutateEdges(ctx, []client.Mutation{{}, {If: conditions}})), client.ErrOutcomeUnknown)
		want(t, "1", attempts.Swap(0))
	}
}

func TestDetailsOfMutationsSurviveRetries(t *testing.T) {
	n := serve(t, func(req *pb.MutateEdgesRequest, s grpc.ServerStream) error {
		resp := &pb.MutateEdgesResponse{PreviousLabels: map[uint32]string{}, Quotas: map[uint32]*pb.QuotaStatus{}}
		for i, m := range req.Mutations {
			resp.Outcomes, resp.PreviousLabels[uint32(i)] = append(resp.Outcomes, pb.Outcome_CHANGED), m.SrcId
			resp.Quotas[uint32(i)] = &pb.QuotaStatus{Remaining: int64(m.SrcId[0] - 'a')}
		}
		if len(req.Mutations) > 1 {
			resp.Outcomes[1], resp.PreviousLabels[1] = pb.Outcome_FAILED, ""
			delete(resp.Quotas, 1)
			resp.Errors = []*pb.ItemError{{Index: 1, Reason: "NO_LEADER", Retryable: true}}
		}
		return s.SendMsg(resp)
	})
	c := newClient(t, client.Config{Addrs: []string{n.addr}, DisableWriterIDs: true})
	batch := convert([]string{"a", "b", "c"}, func(id string) client.Mutation {
		return client.Mutation{Edge: client.Edge{Src: client.V("user", id)}}
	})
	want(t, "[true a 0 true b 1 true c 2]", convert(must(c.MutateEdges(t.Context(), batch)),
		func(r client.MutationResult) string {
			return fmt.Sprintf("%t %s %d", r.Changed, r.PreviousLabel, r.Quota.Remaining)
		}))

	n = serve(t, func(*pb.AddEdgeRequest, grpc.ServerStream) error {
		return &client.Error{Code: codes.Aborted, Reason: "INVERSE_PENDING",
			Metadata: map[string]string{"changed": "true", "previous_label": "up"}}
	})
	c = newClient(t, client.Config{Addrs: []string{n.addr}, DisableWriterIDs: true})
	result, err := c.AddEdge(t.Context(), client.Edge{}, client.WithUpsert())
	want(t, "{true false -1 up <nil>} INVERSE_PENDING", result, reasonOf(err))
}

func TestUnknownIncrementWithoutIDIsNotRepeated(t *testing.T) {
	n := serve(t, func(req *pb.BatchIncrByRequest, s grpc.ServerStream) error {
		resp := &pb.BatchIncrByResponse{Results: []*pb.IncrementResult{{Value: req.Increments[0].Delta}}}
		if len(req.Increments) == 3 {
			resp.Results = append(resp.Results, &pb.IncrementResult{}, &pb.IncrementResult{})
			resp.Errors = []*pb.ItemError{
				{Index: 1, Reason: "CONNECTION_LOST", Retryable: true},
				{Index: 2, Reason: "OVERLOADED", Retryable: true},
			}
		}
		return s.SendMsg(resp)
	})
	c := newClient(t, client.Config{Addrs: []string{n.addr}, DisableWriterIDs: true})
	results, err := c.BatchIncrBy(t.Context(), []client.Increment{{Delta: 1}, {Delta: 2},
		{Delta: 3, Counter: client.Counter{Key: "other"}}})
	want(t, "3 [OK OUTCOME_UNKNOWN OK]", results[2].Value, convert(err.(*client.BatchError).Items, reasonOf))
}

func TestCanceledAndUnsentWrites(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	n := serve(t, func(_ *pb.SetCounterRequest, s grpc.ServerStream) error {
		cancel()
		<-s.Context().Done()
		return nil
	})
	err := newClient(t, client.Config{Addrs: []string{n.addr}}).SetCounter(ctx, client.Counter{}, 1, time.Time{})
	wantError(t, err, client.ErrOutcomeUnknown)
	wantError(t, err, context.Canceled)
	for _, cfg := range []client.Config{
		{FailFast: true}, {DisableRetries: true}, {RetryTimeout: 50 * time.Millisecond},
	} {
		cfg.Addrs = []string{"127.0.0.1:1"}
		wantError(t, newClient(t, cfg).SetCounter(t.Context(), client.Counter{}, 1, time.Time{}), client.ErrUnavailable)
	}
}

func TestUnreadyNodesAreALastResort(t *testing.T) {
	node := func(ready bool) string {
		n := serve(t, func(_ *pb.HasEdgeRequest, s grpc.ServerStream) error {
			return s.SendMsg(&pb.HasEdgeResponse{Exists: ready})
		})
		if !ready {
			n.health.Shutdown()
		}
		return n.addr
	}
	mixed, unready := newClient(t, client.Config{Addrs: []string{node(false), node(true)}}),
		newClient(t, client.Config{Addrs: []string{node(false)}, FailFast: true})
	for range 10 {
		want(t, "true false", must(mixed.HasEdge(t.Context(), client.Edge{})),
			must(unready.HasEdge(t.Context(), client.Edge{})))
	}
}

// A node becomes ready just after gRPC has failed a call for lack of a ready node. This happens to the first command
// after a restore.
func TestNodeBecomesReadyDuringCall(t *testing.T) {
	n := serve(t, func(_ *pb.HasEdgeRequest, s grpc.ServerStream) error {
		return s.SendMsg(&pb.HasEdgeResponse{Exists: true})
	})
	n.health.Shutdown()

	resumeAfterFailure := func(
		ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker,
		opts ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		if err == nil || method != pb.Graph_HasEdge_FullMethodName {
			return err
		}

		n.health.Resume()
		state := cc.GetState()
		for state != connectivity.Ready && cc.WaitForStateChange(ctx, state) {
			state = cc.GetState()
		}
		return err
	}
	c := newClient(t, client.Config{
		Addrs:       []string{n.addr},
		FailFast:    true,
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(resumeAfterFailure)},
	})

	if exists, err := c.HasEdge(t.Context(), client.Edge{}); err != nil || !exists {
		t.Errorf("HasEdge returned %t, %v; want true, nil", exists, err)
	}
}

func TestSlowCallIsNotInterrupted(t *testing.T) {
	t.Parallel()
	var started atomic.Bool
	handle := func(_ *pb.SetCounterRequest, s grpc.ServerStream) error {
		want(t, "false", started.Swap(true))
		time.Sleep(client.UnresponsiveAfter * 3 / 2)
		return s.SendMsg(&pb.SetCounterResponse{})
	}
	c := newClient(t, client.Config{Addrs: []string{serve(t, handle).addr, serve(t, handle).addr}})
	wantError(t, c.SetCounter(t.Context(), client.Counter{}, 1, time.Time{}), nil)
}

func TestWatchResumesAfterTheLastToken(t *testing.T) {
	n := serve(t, func(req *pb.WatchRequest, s grpc.ServerStream) error {
		_ = s.SendMsg(&pb.WatchResponse{ResumeToken: req.ResumeToken + "+"})
		_ = s.SendMsg(&pb.WatchResponse{}) // part of an unfinished batch
		return []error{scripted('T'), client.ItemError("SLOW_WATCHER", "", false),
			client.ItemError("CHANGES_TRIMMED", "", false)}[len(req.ResumeToken)]
	})
	var tokens []string
	var last error
	for batch, err := range newClient(t, client.Config{Addrs: []string{n.addr}}).Watch(t.Context(),
		client.WatchQuery{}) {
		tokens, last = append(tokens, batch.ResumeToken), err
	}
	want(t, "[+ + ++ ++ +++ +++ +++]", tokens)
	wantError(t, last, client.ErrChangesTrimmed)
}

func TestSessionDiscardsTokenOfWrongCluster(t *testing.T) {
	sent := make(chan string, 10)
	n := serve(t, func(req *pb.HasEdgeRequest, s grpc.ServerStream) error {
		sent <- req.Consistency.GetToken()
		if req.Consistency.GetToken() != "" {
			return client.ItemError("WRONG_CLUSTER", "", false)
		}
		return s.SendMsg(&pb.HasEdgeResponse{Exists: true})
	})
	s := newClient(t, client.Config{Addrs: []string{n.addr}}).Session("old")
	want(t, "true true true", must(s.HasEdge(t.Context(), client.Edge{})), <-sent == "old", s.Token() == "")
}

func TestAPIKeyRequiresTLSOrLoopback(t *testing.T) {
	cfg := client.Config{Addrs: []string{"localhost:1", "[::1]:1", "192.0.2.1:1"}, APIKey: "secret"}
	wantError(t, errorOf(client.New(cfg)), client.ErrInsecureAPIKey)
	cfg.AllowInsecureAPIKey = true
	newClient(t, cfg)

	handle := func(_ *pb.HasEdgeRequest, s grpc.ServerStream) error {
		want(t, "[Bearer secret]", metadata.ValueFromIncomingContext(s.Context(), "authorization"))
		return s.SendMsg(&pb.HasEdgeResponse{})
	}
	must(newClient(t, client.Config{Addrs: []string{serve(t, handle).addr}, APIKey: "secret"}).HasEdge(t.Context(),
		client.Edge{}))

	https := httptest.NewTLSServer(nil) // It supplies a certificate for 127.0.0.1.
	defer https.Close()
	n := serve(t, handle, grpc.Creds(credentials.NewServerTLSFromCert(&https.TLS.Certificates[0])))
	// Each node is verified against its own name, not against that of the first address.
	cfg = client.Config{Addrs: []string{"localhost:1", n.addr}, APIKey: "secret", FailFast: true}
	cfg.TLS = https.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	must(newClient(t, cfg).HasEdge(t.Context(), client.Edge{}))
	cfg.TLS.RootCAs = nil
	wantError(t, errorOf(newClient(t, cfg).HasEdge(t.Context(), client.Edge{})), client.ErrUnavailable)
}
