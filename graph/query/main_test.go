package query_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/graph"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var linearizable = graph.ReadOptions{Level: graph.Linearizable}
