package client_test

// The tests in tests/conformance/goclient share this file through a symbolic link.

import (
	"errors"
	"fmt"
	"testing"

	"github.com/lianadb/liana/clients/go/client"
)

func newClient(t *testing.T, cfg client.Config) *client.Client {
	c := must(client.New(cfg))
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func want(t *testing.T, text string, values ...any) {
	t.Helper()
	if got := fmt.Sprintln(values...); got != text+"\n" {
		t.Errorf("got %swant %s", got, text)
	}
}

func wantError(t *testing.T, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Errorf("got error %v, want %v", err, target)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func reasonOf(err error) string {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Reason
	}
	return "OK"
}

func convert[In, Out any](in []In, f func(In) Out) (out []Out) {
	for _, v := range in {
		out = append(out, f(v))
	}
	return out
}
