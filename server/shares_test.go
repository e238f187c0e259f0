package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// wantExhausted checks that an error and the node's health both blame the key "reader" for a limit.
func (e *testEnv) wantExhausted(t *testing.T, err error, limit string) {
	t.Helper()
	for _, text := range []string{fmt.Sprint(err), fmt.Sprint(e.recentHealth().Problems)} {
		if !strings.Contains(text, limit+" are in use") || !strings.Contains(text, " by reader (") {
			t.Errorf("got %q, want the reader's share of %s", text, limit)
		}
	}
	if err := e.Readiness(); err != nil {
		t.Errorf("an exhausted limit made the node unready: %v", err)
	}
}

// The router finds the write queue of a key through the context.
func TestWritesCarryTheirCaller(t *testing.T) {
	r := newTestEnv(t, nil)
	ctx := testCtx(t)
	callers := make(chan any, 1)
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(ctx context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
			callers <- ctx.Value(admission.CallerKey{})
			return make([]graph.MutationResult, len(ms)), nil
		}
	})

	for name, write := range map[string]func() error{
		"unary": func() error {
			_, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 2)})
			return err
		},
		"JSON": func() error {
			got := doHTTP(t, r.Server, "POST", "/v1/edges", likeJSON)
			if len(callers) == 0 {
				return fmt.Errorf("got %s", got.text)
			}
			return nil
		},
	} {
		if err := write(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if caller, _ := (<-callers).(*auth.Caller); caller == nil {
			t.Errorf("%s: the context has no caller", name)
		}
	}
}

func TestOneKeyCannotTakeAllConnections(t *testing.T) {
	const limit, share = 16, 13
	r := newTestEnv(t, func(c *Config) { c.Limits.MaxConnections, c.RESP.MaxConnections = limit, limit })
	k := newKeyring(t, r.Server)

	// Each function opens a connection that stays open until the test ends.
	for name, connect := range map[string]func(t *testing.T, key string) error{
		"grpc": func(t *testing.T, key string) error {
			_, err := pb.NewGraphClient(dial(t, r.Server)).HasEdge(withKey(testCtx(t), key), hasRequest)
			return err
		},
		"http": func(t *testing.T, key string) error {
			conn := dialTCP(t, r.HTTPAddr())
			fmt.Fprintf(conn, "GET /v1/schema HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n\r\n", key)
			res, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				return err
			}
			defer res.Body.Close()

			body, _ := io.ReadAll(res.Body)
			if res.StatusCode != http.StatusOK {
				return fmt.Errorf("%s: %s", res.Status, body)
			}
			return nil
		},
		"resp": func(t *testing.T, key string) error {
			conn := dialTCP(t, r.RESPAddr())
			fmt.Fprintf(conn, "AUTH %s\r\n", key)
			if reply, err := bufio.NewReader(conn).ReadString('\n'); reply != "+OK\r\n" {
				return fmt.Errorf("got %q, error %v", reply, err)
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			for i := range 2 * limit {
				err := connect(t, k.read)
				if i >= share {
					r.wantExhausted(t, err, name+" connections")
				} else if err != nil {
					t.Fatal(err)
				}
			}
			if err := connect(t, k.write); err != nil {
				t.Errorf("another key: %v", err)
			}
			if name != "resp" { // Only the operators' reserve is left.
				if err := connect(t, k.write); err == nil {
					t.Error("an application used the reserve")
				}
			}
		})
	}

	poll.Until(t, "closed connections to be released", func() bool {
		for _, l := range r.allLimits() {
			if l.Used() != 0 {
				return false
			}
		}
		return true
	})
}

func TestOperatorsConnectWhileApplicationsHoldAllConnections(t *testing.T) {
	// Without keys, the application and the operator are the same caller.
	r := newTestEnv(t, func(c *Config) { c.Limits.MaxConnections = 16 })
	var err error
	for range 32 {
		_, err = pb.NewGraphClient(dial(t, r.Server)).HasEdge(testCtx(t), hasRequest)
	}
	wantError(t, err, codes.ResourceExhausted, "OVERLOADED", "")

	if _, err := pb.NewAdminClient(dial(t, r.Server)).GetSchema(testCtx(t), &pb.GetSchemaRequest{}); err != nil {
		t.Errorf("an operator's call: %v", err)
	}
}

func TestOneKeyCannotTakeAllCalls(t *testing.T) {
	const limit, share = 64, 50
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.MaxCalls = limit }), testCtx(t)
	k := newKeyring(t, r.Server)
	release := make(chan struct{})
	r.fake.hook(func(f *fakeBackend) { f.onRead = func(context.Context) error { <-release; return nil } })

	var reads sync.WaitGroup
	defer reads.Wait()
	defer close(release)
	for range share {
		reads.Go(func() {
			if _, err := r.graph.HasEdge(withKey(ctx, k.read), hasRequest); err != nil {
				t.Errorf("a call within the share: %v", err)
			}
		})
	}
	poll.Until(t, "the calls", func() bool { return r.interceptor.shared.calls.Used() == share })

	_, err := r.graph.HasEdge(withKey(ctx, k.read), hasRequest)
	wantError(t, err, codes.ResourceExhausted, "OVERLOADED", "")
	r.wantExhausted(t, err, "calls")

	if _, err := r.admin.GetSchema(withKey(ctx, k.write), &pb.GetSchemaRequest{}); err != nil {
		t.Errorf("another key's read: %v", err)
	}
	if _, err := r.graph.AddEdge(withKey(ctx, k.write), &pb.AddEdgeRequest{Edge: like(1, 2)}); err != nil {
		t.Errorf("another key's write: %v", err)
	}
}

func TestHealthWatchesBelongToTheKeyOfTheirConnection(t *testing.T) {
	r, ctx := newTestEnv(t, func(c *Config) { c.Limits.MaxConnections = 16 }), testCtx(t)
	k := newKeyring(t, r.Server)
	if _, err := r.graph.HasEdge(withKey(ctx, k.read), hasRequest); err != nil {
		t.Fatal(err)
	}
	watch := func(client healthpb.HealthClient) error {
		w, err := client.Watch(ctx, &healthpb.HealthCheckRequest{})
		if err != nil {
			return err
		}
		_, err = w.Recv()
		return err
	}

	var err error
	for err == nil {
		err = watch(healthpb.NewHealthClient(r.conn))
	}
	r.wantExhausted(t, err, "health streams")

	if err := watch(healthpb.NewHealthClient(dial(t, r.Server))); err != nil {
		t.Errorf("another connection: %v", err)
	}
}

func TestBackupKeyIsDeniedEveryOtherPrivilegedMethod(t *testing.T) {
	r := newTestEnv(t, nil)
	k := newKeyring(t, r.Server)
	key, secret := auth.GenerateKey(auth.Key{Name: "backups", Role: auth.Backup})
	k.keys = append(k.keys, key)
	k.install(t, r.Server)

	for method, policy := range r.interceptor.methods {
		denied := secret
		switch policy.role {
		case auth.Read:
			continue
		case auth.Backup:
			denied = k.write
		}

		err := r.conn.Invoke(withKey(testCtx(t), denied), method, &pb.GetSchemaRequest{}, &pb.GetSchemaRequest{})
		if status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s: got %v, want PermissionDenied", method, err)
		}
	}

	conn := dialTCP(t, r.RESPAddr())
	fmt.Fprintf(conn, "AUTH %s\r\nINCR k\r\nQUIT\r\n", secret)
	if replies, _ := io.ReadAll(conn); !strings.HasPrefix(string(replies), "+OK\r\n-NOPERM") {
		t.Errorf("a write on the Redis port: got %q, want NOPERM", replies)
	}
}
