package data_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/lianatest"
)

func TestCounterCommands(t *testing.T) {
	f, addr := clitest.StartFake(t)
	incr := func(line string) *lianav1.IncrByResponse {
		t.Helper()
		return clitest.RunJSON(t, new(lianav1.IncrByResponse), strings.Fields("--addr "+addr+" counter incr "+line)...)
	}
	for _, step := range []struct {
		line    string
		value   int64
		changed bool
	}{
		{"note:7 views", 1, true},
		{"note:7 views 10", 11, true},
		{"note:7 views -3", 8, true},
		{"note:7 views -- -3", 5, true},
		{"note:7 views 3 --max 7", 5, false},
		{"note:7 views -6 --min 0", 5, false},
		{"note:7 views -5 --min=-0", 0, true},
		{"note:7 views -5 --min -5", -5, true},
		{"--key daily", 1, true},
		{"--key daily -4", -3, true},
		{"--key daily 9223372036854775807", 9223372036854775804, true},
	} {
		if got := incr(step.line); got.Value != step.value || got.Changed != step.changed || got.Token == "" {
			t.Errorf("incr %s: got %v", step.line, got)
		}
	}
	incr("--key k --expire-at 2030-01-01 --request-id r1")
	r := f.Last["incr"].(*lianav1.IncrByRequest)
	if r.RequestId != "r1" || r.Increment.ExpireAt != 1893456000e6 || r.Increment.Min != nil || r.Increment.Max != nil {
		t.Errorf("got %v", r)
	}
	clitest.Run("counter", "incr", "--key", "daily", "9", "--addr", addr).Expect(t, clitest.ExitFailed, "overflow")

	one := clitest.RunJSON(t, new(lianav1.GetCounterResponse), "counter", "get", "note:7", "views", "shares",
		"--addr", addr)
	if len(one.Counters) != 2 || one.Counters[0].Value != -5 || one.Counters[1].Exists {
		t.Errorf("got %v", one)
	}
	all := clitest.RunJSON(t, new(lianav1.GetCounterResponse), "counter", "get", "note:7", "--addr", addr)
	if len(all.Counters) != 3 {
		t.Errorf("got %v", all)
	}
	clitest.RunJSON(t, new(lianav1.SetCounterResponse), "counter", "set", "--key", "daily", "-25", "--expire-at",
		"2030-01-01", "--addr", addr)
	want := "COUNTER  VALUE  EXISTS  EXPIRES\ndaily    -25    yes     2030-01-01T00:00:00Z\n"
	if got := clitest.MustRun(t, "counter", "get", "--key", "daily", "--addr", addr); got != want {
		t.Errorf("got\n%s", got)
	}
	d := clitest.RunJSON(t, new(lianav1.DeleteCounterResponse), "counter", "delete", "--key", "daily", "--addr", addr)
	if !d.Changed {
		t.Errorf("got %v", d)
	}
	got := clitest.MustRun(t, "counter", "incr", "note:7", "views", "100", "--max", "1", "--addr", addr)
	if !strings.Contains(got, "limit reached") {
		t.Errorf("got %q", got)
	}
}

func TestWritesAccumulateTokens(t *testing.T) {
	addr, token := lianatest.Start(t).Addr, ""
	for i, line := range []string{
		"edge add user:0 like note:0", "counter incr --key a", "counter set --key b 1", "counter delete --key a",
	} {
		output := clitest.MustRun(t, append(strings.Fields(line), "--addr", addr, "--token="+token, "-o", "json")...)
		var result struct{ Token string }
		if err := json.Unmarshal([]byte(output), &result); err != nil {
			t.Fatal(err)
		}
		token = result.Token
		if parsed, err := graph.ParseToken(token); err != nil || len(parsed.Seen) != min(2+i, 4) {
			t.Fatalf("%s: got token %+v, %v; want %d slots", line, parsed, err, min(2+i, 4))
		}
	}
}
