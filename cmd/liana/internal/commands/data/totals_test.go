package data_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

func TestTotals(t *testing.T) {
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.ClipSchemaFile(t) })
	n.AddClipData()

	want := `KIND NAME VERTEX TYPE TOTAL
		edge like note 1
		edge like clip 2
		edge wrote note 1
		edge wrote clip 1
		metric total user 3
		metric views note 1
		metric shares note 0`
	n.Await("totals", `^`+strings.Join(strings.Fields(want), `\s+`)+`\n$`)

	resp := clitest.RunJSON(t, new(lianav1.GetTotalsResponse), "totals", "--addr", n.Addr)
	if len(resp.GetEdges()) != 4 || resp.GetMetrics()[0].GetSum() != 3 {
		t.Errorf("got %v, want the totals of the table", resp)
	}

	_, admin := n.CreateKey("admin --role admin")
	_, reader := n.CreateKey("reader --role read" + admin)
	_, restricted := n.CreateKey("likes --role read --edge-type like" + admin)
	n.Want("totals"+reader, `like +clip +2`)
	n.Want("totals"+restricted, "error:.*limited to the edge types like")

	n.Want("counter set note:2 views 9223372036854775807"+admin, "")
	n.Await("totals"+reader, `(?s)like +clip +2\n.*views +note +does not fit in 64 bits\n$`)
}
