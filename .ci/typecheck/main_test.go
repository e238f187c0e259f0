package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestFindsLinuxOnlyCallInEveryKindOfFile(t *testing.T) {
	const code = `; import "syscall"; func _() { syscall.Nanosleep(nil, nil) }`
	files := fstest.MapFS{
		"go.mod":             {Data: []byte("module example.com/m\ngo 1.25")},
		"a/untested.go":      {Data: []byte("package a" + code)},
		"b/tested.go":        {Data: []byte("package b" + code)},
		"b/internal_test.go": {Data: []byte("package b" + code)},
		"c/tested.go":        {Data: []byte("package c" + code)},
		"c/external_test.go": {Data: []byte("package c_test" + code)},
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}

	c := newChecker()
	if err := c.checkModule(dir, "linux-arm64"); err != nil {
		t.Errorf("the check for Linux failed: %v", err)
	}

	err := c.checkModule(dir, "darwin-arm64")
	if err == nil {
		t.Fatal("the check for macOS passed")
	}
	for name := range files {
		if name != "go.mod" && !strings.Contains(err.Error(), name) {
			t.Errorf("the error does not mention %s:\n%v", name, err)
		}
	}
}
