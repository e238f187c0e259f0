package data_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestVertexCommands(t *testing.T) {
	f, addr := clitest.StartFake(t)
	for _, c := range []struct{ line, name, shown string }{
		{"vertex delete user:42", "delete vertex", "deleting"},
		{"vertex delete user:42 --wait", "vertex job", "deleted"},
		{"vertex hide user:42 --wait", "vertex job", "hidden"},
		{"vertex unhide user:42", "unhide vertex", "active"},
		{"vertex status user:42", "vertex job", "hidden"},
		{"jobs", "", "25%"},
	} {
		out := clitest.MustRun(t, append(strings.Fields(c.line), "--addr", addr)...)
		if !strings.Contains(out, c.shown) {
			t.Errorf("%s shows %q, want %q", c.line, out, c.shown)
		}
		if c.name == "" {
			continue
		}
		f.Mu.Lock()
		request := strings.ReplaceAll(fmt.Sprint(f.Last[c.name]), "  ", " ")
		f.Mu.Unlock()
		args, _, hasWriter := strings.Cut(request, " writer:")
		startsJob := c.name != "vertex job"
		if args != `vertex:{type:"user" id:"42"}` || hasWriter != startsJob {
			t.Errorf("%s sent request %s", c.line, request)
		}
	}
	clitest.Run("vertex", "delete", "nobody", "--addr", addr).Expect(t, clitest.ExitUsage, "VERTEX")
}

// A key that is restricted to edge types may poll only with a type.
func TestClearWaitsForItsEdgeType(t *testing.T) {
	f, addr := clitest.StartFake(t)
	clitest.MustRun(t, "edge", "clear", "user:42", "like", "--wait", "--addr", addr)
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if req := f.Last["vertex job"].(*lianav1.GetVertexJobRequest); req.GetType() != "like" {
		t.Errorf("polled with %v, want the type like", req)
	}
}

func TestUnhideOfDeletedVertexExplainsItself(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, "")
	s.Run("edge add user:1 like note:7")
	s.Run("vertex hide note:7 --wait")
	if r := clitest.Run("vertex", "unhide", "note:7", "--wait", "--addr", s.Addr); r.Code != 0 || r.Stderr != "" {
		t.Errorf("unhiding a hidden vertex: %+v", r)
	}
	s.Run("vertex delete note:7 --wait")
	clitest.Run("vertex", "unhide", "note:7", "--addr", s.Addr).Expect(t, 0, "nothing to unhide", "docs/backup.md")
}
