package commands

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestDelayedRetirementKeepsLaterRecord(t *testing.T) {
	t.Parallel()
	conn := &cli.Conn{Addr: startWithSchema(t, followSchema), Timeout: time.Minute}
	defer conn.Close()
	admin := lianav1.NewAdminClient(conn)

	tables := []*lianav1.SourceTable{{Server: "db1", Name: "shop.likes"}}
	add := &lianav1.EditSourceRequest{Type: "like", Add: tables}
	remove := &lianav1.EditSourceRequest{Type: "like", Remove: tables}
	for _, req := range []*lianav1.EditSourceRequest{add, remove, add} {
		if err := migrate.EditSource(t.Context(), admin, req); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := admin.EditSource(t.Context(), add); err != nil {
		t.Errorf("a retry of the last edit failed: %v", err)
	}
	if _, err := admin.EditSource(t.Context(), remove); err == nil || !strings.Contains(err.Error(), "if_version") {
		t.Errorf("a delayed edit ended with %v, want a refusal", err)
	}
}

// overtakenAdmin calls a function before each edit of a source.
type overtakenAdmin struct {
	lianav1.AdminClient
	before func()
}

func (a overtakenAdmin) EditSource(
	ctx context.Context, req *lianav1.EditSourceRequest, opts ...grpc.CallOption,
) (*lianav1.EditSourceResponse, error) {
	a.before()
	return a.AdminClient.EditSource(ctx, req, opts...)
}

func TestEditSourceRetriesAfterConcurrentEdit(t *testing.T) {
	t.Parallel()
	conn := &cli.Conn{Addr: startWithSchema(t, followSchema), Timeout: time.Minute}
	defer conn.Close()
	admin := lianav1.NewAdminClient(conn)

	record := func(admin lianav1.AdminClient, name string) {
		req := &lianav1.EditSourceRequest{Type: "like", Add: []*lianav1.SourceTable{{Server: "db1", Name: name}}}
		if err := migrate.EditSource(t.Context(), admin, req); err != nil {
			t.Fatal(err)
		}
	}
	record(overtakenAdmin{admin, sync.OnceFunc(func() { record(admin, "shop.first") })}, "shop.second")

	if got := mustRun(t, "import", "sources", "--addr", conn.Addr); strings.Count(got, "shop.") != 2 {
		t.Errorf("got these sources, want both tables:\n%s", got)
	}
}
