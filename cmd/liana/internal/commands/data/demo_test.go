package data_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

type demoOutput struct {
	Created, Existing uint64
	Liker             string
	BusiestUser       string `json:"busiest_user"`
	BusiestNote       string `json:"busiest_note"`
}

func runDemo(t *testing.T, s clitest.Endpoint, flags string) (out demoOutput) {
	t.Helper()
	if err := json.Unmarshal([]byte(s.Run("demo -o json "+flags)), &out); err != nil {
		t.Fatal(err)
	}
	return out
}

func TestDemoFillsNewCluster(t *testing.T) {
	s := clitest.StartNode(t, "")
	s.Run("edge add user:42 like note:7") // as in the quick start
	s.Run("edge add user:1 follow user:42")
	first := runDemo(t, s, "--likes 5000")
	if first.Created <= 5000 || first.Existing != 0 {
		t.Errorf("the first run printed %+v", first)
	}
	s.Want("edge has "+first.Liker+" like "+first.BusiestNote, "yes")
	s.Want("edge has "+first.BusiestUser+" published "+first.BusiestNote, "yes")
	s.Await("ranking get most_viewed --limit 1", first.BusiestNote)

	// No figure of the top note or of its author is zero.
	const allPositive = `\n\w+:\d+( +[1-9]\d*)+\n$`
	note := s.Want("vertex get "+first.BusiestNote, allPositive)
	s.Await("vertex get "+first.BusiestUser, allPositive)

	// The periods are complete for the past, and hold all views.
	readViews := func(flags string) *lianav1.Counter {
		line := fmt.Sprintf("counter get %s views --addr %s %s", first.BusiestNote, s.Addr, flags)
		return clitest.RunJSON(t, new(lianav1.GetCounterResponse), strings.Fields(line)...).GetCounters()[0]
	}
	total, week := readViews(""), readViews("--since -7d --by-period")
	days := week.GetPeriods()
	if week.GetValue() != total.GetValue() || len(days) < 7 || days[len(days)-2] == 0 {
		t.Errorf("the note has %v in total, and %v in the last week", total, week)
	}

	second := runDemo(t, s, "--likes 5000")
	if second.Created != 0 || second.Existing != first.Created {
		t.Errorf("the second run printed %+v after %+v", second, first)
	}
	if again := s.Run("vertex get " + first.BusiestNote); again != note {
		t.Errorf("the second run changed\n%sto\n%s", note, again)
	}
	runSuggestions(t, s.Run("demo --likes 5000"), 11)
}

func TestConsoleShowsDemoData(t *testing.T) {
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	out := runDemo(t, n.Endpoint, "--likes 1")
	n.Run("counter incr --key visits 77")

	// The only like and its views are today's, or yesterday's if midnight has just passed.
	const chart = ` per day","start":\d+,"step":86400,"values":\[(0,){28,29}%s(,0)?\]`
	for path, pattern := range map[string]string{
		"":                                  `like</th><td>user</td><td>note</td><td class="n">1<`,
		"explore?vertex=" + out.BusiestNote: fmt.Sprintf("(?s)views"+chart+".*liked_by"+chart, `[1-9]\d*`, "1"),
		"explore?key=visits":                "<dd>77<",

		"explore?type=like&src=" + out.Liker + "&dst=" + out.BusiestNote: "<dd>yes<",
		"explore?type=like&src=user:1000000&dst=" + out.BusiestNote:      "does not exist",
	} {
		clitest.Poll.Until(t, "/console/"+path+" matches "+pattern, func() bool {
			resp, err := http.Get("http://" + n.Info().HTTPAddr + "/console/" + path)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()

			body, err := io.ReadAll(resp.Body)
			return err == nil && regexp.MustCompile(pattern).Match(body)
		})
	}
}

func runSuggestions(t *testing.T, output string, want int) {
	t.Helper()
	shown := 0
	for line := range strings.Lines(output) {
		if command, ok := strings.CutPrefix(strings.TrimSpace(line), "liana "); ok {
			clitest.MustRun(t, strings.Fields(command)...)
			shown++
		}
	}
	if shown != want {
		t.Errorf("got %d commands, want %d", shown, want)
	}
}

func TestDemoRefusesClusterInUse(t *testing.T) {
	for reason, prepare := range map[string]func(*testing.T, clitest.Endpoint){
		"its own schema": func(t *testing.T, s clitest.Endpoint) {
			text := s.Run("schema get") + "    - {name: block, from: user, to: user}\n"
			s.Run("schema put " + clitest.WriteTempFile(t, text))
		},
		"the counter note:6059 views": func(_ *testing.T, s clitest.Endpoint) { s.Run("counter incr note:6059 views") },
		"the counter visits":          func(_ *testing.T, s clitest.Endpoint) { s.Run("counter incr --key visits") },
		"the edge user:1 like note:2": func(_ *testing.T, s clitest.Endpoint) { s.Run("edge add user:1 like note:2") },
		"the edge user:3 like note:4": func(_ *testing.T, s clitest.Endpoint) {
			s.Run("edge add user:3 like note:4")
			s.Run("vertex hide user:3 --wait")
		},
	} {
		t.Run(reason, func(t *testing.T) {
			s := clitest.StartNode(t, "")
			prepare(t, s)
			contents := func() string {
				return s.Run("schema get") + s.Run("export edges --hidden include") + s.Run("export counters")
			}
			before := contents()

			clitest.Run("demo", "--likes", "500", "--addr", s.Addr).Expect(t, clitest.ExitFailed, "empty", reason)
			if after := contents(); after != before {
				t.Errorf("the cluster changed from\n%s\nto\n%s", before, after)
			}
		})
	}
}

func TestDemoNeedsAdminKey(t *testing.T) {
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	_, asAdmin := n.CreateKey("ops --role admin")
	_, asWriter := n.CreateKey("app --role write" + asAdmin)

	n.Want("demo --likes 10"+asWriter, "error:.*admin")
	n.Want("export edges"+asAdmin, "^src,type,dst,time,properties\n$")
}

func TestDemoHasRankingOfAPIReference(t *testing.T) {
	text, err := os.ReadFile("../../../../../proto/protoc-gen-openapi/examples.json")
	if err != nil {
		t.Fatal(err)
	}
	var examples map[string]struct{ Parameters struct{ Name string } }
	if err := json.Unmarshal(text, &examples); err != nil {
		t.Fatal(err)
	}

	s := clitest.StartNode(t, "")
	runDemo(t, s, "--likes 100")
	name, rankings := examples["Graph_GetRanking"].Parameters.Name, strings.Fields(s.Run("ranking list"))
	if !slices.Contains(rankings, name) {
		t.Errorf("the example reads the ranking %q, but the demo has %v", name, rankings)
	}
}
