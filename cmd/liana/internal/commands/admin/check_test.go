package admin_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// After a crash, some writes may be only in the Raft log. A check of the restarted node covers them too.
func TestCheckAfterCrash(t *testing.T) {
	t.Parallel()
	s := clitest.StartProcess(t)
	s.Run("edge add user:1 like note:1")
	s.Run("edge add user:2 like note:1")
	s.Kill()
	s.Restart(t)

	if got := s.Run("check"); !strings.Contains(got, " 4 edges: clean") {
		t.Errorf("got %q, want both directions of two edges", got)
	}
}
