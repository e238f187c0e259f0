package data_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/lianatest"
)

func TestDemo(t *testing.T) {
	f, addr := clitest.StartFake(t)
	var result struct {
		Created, Existing uint64
		Liker             string
		BusiestNote       string `json:"busiest_note"`
	}
	err := json.Unmarshal([]byte(clitest.MustRun(t, "demo", "--likes", "5000", "-o", "json", "--addr", addr)), &result)
	if err != nil {
		t.Fatal(err)
	}
	if result.Created != 5000 || result.Existing != 0 || f.Size() != 5000 {
		t.Errorf("%+v, %d edges", result, f.Size())
	}
	has := clitest.RunJSON(t, new(lianav1.HasEdgeResponse), "edge", "has", result.Liker, "like", result.BusiestNote,
		"--addr", addr)
	if !has.Exists {
		t.Error("Liker does not like BusiestNote")
	}
}

func TestDemoCanBeRepeatedAndItsSuggestionsWork(t *testing.T) {
	addr := lianatest.Start(t).Addr
	clitest.MustRun(t, "demo", "--likes", "5000", "--addr", addr)
	output := clitest.MustRun(t, "demo", "--likes", "5000", "--addr", addr)
	if !strings.Contains(output, "existing 5000") {
		t.Errorf("got %s", output)
	}
	shown := 0
	for line := range strings.Lines(output) {
		if command, ok := strings.CutPrefix(strings.TrimSpace(line), "liana "); ok {
			clitest.MustRun(t, strings.Fields(command)...)
			shown++
		}
	}
	if shown < 6 {
		t.Errorf("only %d commands shown", shown)
	}
}
