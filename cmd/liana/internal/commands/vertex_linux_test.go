package commands

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a pseudoterminal.
func openTerminal(t *testing.T) (user, program *os.File) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	check(unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetUint32(int(user.Fd()), unix.TIOCGPTN)
	check(err)
	program, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	t.Cleanup(func() { _, _ = user.Close(), program.Close() })
	return user, program
}

func TestVertexDeleteAsksOnTerminal(t *testing.T) {
	const endOfFile = "\x04"
	for _, c := range []struct {
		flag, answer  string
		asks, deletes bool
	}{
		{"--wait", "y\n", true, true}, {"--wait", " Yes\n", true, true}, {"--wait", "\n", true, false},
		{"--wait", "no\n", true, false}, {"--wait", endOfFile, true, false}, {"--yes", "n\n", false, true},
	} {
		f, addr := startFake(t)
		user, program := openTerminal(t)
		if _, err := user.WriteString(c.answer); err != nil {
			t.Fatal(err)
		}
		code := Run(context.Background(), []string{"vertex", "delete", "note:7", c.flag, "--addr", addr},
			Config{Stdin: program, Stdout: program, Stderr: program})
		_ = program.Close()
		screen, _ := io.ReadAll(user) // Linux reports the end as an error.
		f.mu.Lock()
		deleted := f.last["delete vertex"] != nil
		f.mu.Unlock()
		asked := strings.Contains(string(screen), "note:7 in the cluster at "+addr+"? [y/N]")
		if asked != c.asks || deleted != c.deletes || (code == 0) != c.deletes {
			t.Errorf("%+v: deleted %t with exit code %d:\n%s", c, deleted, code, screen)
		}
	}
}
