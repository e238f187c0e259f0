// Package goldentest lets tests detect changes to storage and wire formats by comparing them with
// golden files in testdata. "go test ./PACKAGE -run NAME -rewrite" updates these files, as it does
// those of data-driven tests. The package also checks the generated pages in docs/reference.
package goldentest

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	_ "github.com/cockroachdb/datadriven" // It defines the -rewrite flag.
)

// Check compares got with the file testdata/<name>.
func Check(t testing.TB, name string, got []byte) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if rewriting() {
		if err := os.WriteFile(path, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(path); err != nil {
		t.Error(err)
	} else if !bytes.Equal(got, want) {
		t.Errorf("%s differs; released formats must not change (docs/development.md#change-a-format); "+
			"run the test with -rewrite only if no existing value changes\n got %q\nwant %q", path, got, want)
	}
}

// CheckHex compares got with the hexadecimal digits in the file testdata/<name>.hex.
func CheckHex(t testing.TB, name string, got []byte) {
	t.Helper()
	Check(t, name+".hex", fmt.Appendf(nil, "%x\n", got))
}

func rewriting() bool { return flag.Lookup("rewrite").Value.String() == "true" }
