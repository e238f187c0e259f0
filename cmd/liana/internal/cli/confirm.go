package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lianadb/liana/server/auth"
)

// Asks reports whether RequireConfirmation would ask the user. It does so if standard input is a terminal, except
// with --yes.
func (env *Env) Asks() bool {
	return !env.Yes && IsTerminal(env.Stdin)
}

// RequireConfirmation returns an error unless the user consents to an action, such as "delete user:42". The consent
// is either --yes or the answer to a question on the terminal, so a script without that flag fails.
func (env *Env) RequireConfirmation(ctx context.Context, action string) error {
	if env.Yes {
		return nil
	}
	if !env.Asks() {
		return Usagef("not confirmed; add --yes to %s", action)
	}

	question := fmt.Sprintf("Do you want to %s? [y/N] ", auth.Redact(action))
	if err := prompt(env.Stdin.(*os.File), question); err != nil {
		return Usagef("cannot ask for confirmation: %v; add --yes to %s", err, action)
	}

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
	return fmt.Errorf("not confirmed, so the command did not %s", action)
}

// prompt writes a question to the terminal itself, because standard error may be redirected. It fails in a
// background process, which SIGTTIN would stop when it reads the answer.
func prompt(terminal *os.File, question string) error {
	// The call fails unless this is the controlling terminal, which is the only one with job control.
	foreground, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	if err == nil && foreground != unix.Getpgrp() {
		return errors.New("the command is running in the background")
	}
	_, err = terminal.WriteString(question)
	if errors.Is(err, unix.EBADF) { // A redirection such as </dev/tty opens the terminal only for reading.
		return os.WriteFile("/dev/tty", []byte(question), 0)
	}
	return err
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
