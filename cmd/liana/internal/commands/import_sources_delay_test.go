package commands

import (
	"strings"
	"testing"
	"time"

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
