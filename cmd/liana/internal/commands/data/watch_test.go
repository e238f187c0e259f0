package data

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestWatchEscapesControlCharacters(t *testing.T) {
	var out bytes.Buffer
	w := &watcher{env: new(cli.Env), out: cli.NewLineBuffer(&out)}
	for key, want := range map[string]string{"é k:1": "é k:1", "a\x1b[2J\nb\t": `"a\x1b[2J\nb\t"`} {
		out.Reset()
		err := w.printChange(&lianav1.Change{Counter: &lianav1.CounterRef{Key: key}})
		if err := errors.Join(err, w.out.Flush()); err != nil {
			t.Fatal(err)
		}
		if got := strings.Split(out.String(), "\t")[1]; got != want {
			t.Errorf("%q is shown as %s", key, got)
		}
	}
}
