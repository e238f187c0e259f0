package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Asks reports whether Confirm would ask the user. It does so only on a terminal, and only without --yes.
func (env *Env) Asks() bool {
	return !env.Yes && IsTerminal(env.Stdin) && IsTerminal(env.Stderr)
}

// RequireConfirmation is like Confirm, but also stops a script that does not pass --yes.
func (env *Env) RequireConfirmation(ctx context.Context, action string) error {
	if !env.Yes && !env.Asks() {
		return Usagef("nothing was changed; add --yes to %s", action)
	}
	return env.Confirm(ctx, action)
}

// Confirm asks whether to perform an action, such as "delete user:42", and returns an error unless the answer
// is yes. It returns nil with --yes or without a terminal, so it never blocks a script.
func (env *Env) Confirm(ctx context.Context, action string) error {
	if !env.Asks() {
		return nil
	}
	fmt.Fprintf(env.Stderr, "Do you want to %s? [y/N] ", action)
	answers := make(chan string, 1)
	go func() { // A read from a terminal cannot be canceled. After Ctrl-C, it ends with the process.
		line, _ := bufio.NewReader(env.Stdin).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return nil
		}
	case <-ctx.Done():
	}
	return errors.New("not confirmed, so nothing was changed")
}

// IsTerminal reports whether stream is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	return err == nil
}
