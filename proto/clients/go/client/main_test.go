package client_test

import (
	"flag"
	"log"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

// TestMain leaves the examples to the directory e2e, which runs them against a node. The tests in this
// directory must not import server code.
func TestMain(m *testing.M) {
	flag.Parse()
	skip := flag.Lookup("test.skip").Value
	if err := skip.Set(strings.TrimSuffix("^Example|"+skip.String(), "|")); err != nil {
		log.Fatal(err)
	}
	goleak.VerifyTestMain(m)
}
