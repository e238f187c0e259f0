package client_test

import (
	"flag"
	"log"
	"os"
	"runtime"
	"runtime/pprof"
	"strings"
	"testing"
	"time"
)

// TestMain leaves the examples to tests/conformance/goclient, which runs them against a node. It looks for leaked
// goroutines without a library, because applications inherit every requirement of this module.
func TestMain(m *testing.M) {
	flag.Parse()
	skip := flag.Lookup("test.skip").Value
	if err := skip.Set(strings.TrimSuffix("^Example|"+skip.String(), "|")); err != nil {
		log.Fatal(err)
	}
	before := runtime.NumGoroutine()
	m.Run()
	deadline := time.Now().Add(5 * time.Second)
	for runtime.NumGoroutine() > before {
		if time.Now().After(deadline) {
			_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 1)
			log.Fatal("the tests leaked goroutines")
		}
		time.Sleep(10 * time.Millisecond)
	}
}
