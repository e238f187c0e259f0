package clitest

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
)

// OpenTerminal returns both ends of a pseudoterminal.
func OpenTerminal(t *testing.T) (user, program *os.File) {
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

// RunOnTerminal runs a command on a terminal into which the user has typed the answer.
func RunOnTerminal(t *testing.T, answer string, args ...string) (code int, screen string) {
	t.Helper()
	user, program := OpenTerminal(t)
	if _, err := user.WriteString(answer); err != nil {
		t.Fatal(err)
	}
	code = commands.Run(t.Context(), args, commands.Config{Stdin: program, Stdout: program, Stderr: program})
	_ = program.Close()
	output, _ := io.ReadAll(user) // Linux reports the end as an error.
	return code, string(output)
}

// Decline answers no to a command, and checks that it asks about the action and then fails.
func Decline(t *testing.T, action string, args ...string) {
	t.Helper()
	code, screen := RunOnTerminal(t, "n\n", args...)
	if code == 0 || !strings.Contains(screen, "Do you want to "+action) || !strings.Contains(screen, "not confirmed") {
		t.Errorf("%q: want a question about %q, got exit code %d:\n%s", args, action, code, screen)
	}
}
