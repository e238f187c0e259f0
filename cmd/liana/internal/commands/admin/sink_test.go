package admin_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestSinkCommands(t *testing.T) {
	_, addr := clitest.StartFake(t)
	for args, want := range map[string]string{
		"sink status":       "0 n1 trimmed 1m1.2s 9 cause 1 - unknown - - no leader run 'liana sink resume'",
		"sink resume":       "0 resumed from snapshot 1 unchanged",
		"sink resume --all": "0 resumed from snapshot 1 resumed from snapshot",
	} {
		r := clitest.Run(append(strings.Fields(args), "--addr", addr)...)
		if !strings.Contains(strings.Join(strings.Fields(r.Stdout), " "), want) {
			t.Errorf("%s: got %q, want %q", args, r.Stdout, want)
		}
		r.Expect(t, map[string]int{"sink status": clitest.ExitFailed}[args])
	}
	r := clitest.Run("sink", "status", "-o", "json", "--addr", addr)
	r.Expect(t, clitest.ExitFailed)
	if err := protojson.Unmarshal([]byte(r.Stdout), new(lianav1.GetSinkStatusResponse)); err != nil {
		t.Errorf("invalid JSON output %q: %v", r.Stdout, err)
	}
	clitest.Run("sink", "resume", "--start", "now", "--addr", addr).
		Expect(t, clitest.ExitFailed, "not all shards could be resumed")
	clitest.Run("sink", "resume", "--start", "oldest").Expect(t, clitest.ExitUsage, "want snapshot or now")
}
