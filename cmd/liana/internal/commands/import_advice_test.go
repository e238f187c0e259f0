package commands

import (
	"strings"
	"testing"
)

// Users follow the advice in an error literally, so it must fit the file and the flags.
func TestImportErrorsGiveAdviceThatFits(t *testing.T) {
	t.Parallel()
	_, addr := startFake(t)
	const (
		views    = "note_id,day,views\n503,2024-01-01,10\n503,2024-01-02,7\n"
		ofNotes  = "counters --vertex-type note --metric views"
		edges    = "edges --edge-type like --from user --to note"
		byVertex = "--columns vertex_id=NAME,value=NAME"
	)
	for _, c := range []struct {
		command, text string
		code          int
		want          []string
		unwanted      string
	}{
		{
			"counters --header", views, exitUsage,
			[]string{byVertex + " --vertex-type TYPE --metric METRIC", "key=NAME", `line 2: "503"`}, "",
		},
		{
			"counters", "note_id,count\n503,1\n", exitUsage,
			[]string{byVertex + " --vertex-type TYPE", `line 2: "503"`}, "",
		},
		{ofNotes, views, exitUsage, []string{byVertex, `line 2: "503"`}, "key="},
		{ofNotes + " --header", views, exitUsage, []string{byVertex}, "key="},
		{ofNotes + " --columns key=note_id,value=views", views, exitUsage, []string{byVertex}, "key="},
		{edges, "post-id,user\n1,5\n", exitUsage, []string{"src=NAME,dst=NAME", `line 2: "1", "5"`}, "time="},
		{edges, "post-id,user,at\n1,5,7\n", exitUsage, []string{"src=NAME,dst=NAME,time=NAME"}, ""},
		{edges, `{"who":1,"what":{"id":5}}`, exitUsage, []string{"cannot tell which", `"5", "1"`}, ""},
		{edges, "src,dst\nann,5\n", exitFailed, []string{"ids: string"}, ""},
		{"edges", "src,type,dst,time,properties\nuser:1,like,note:2,86400000000,\n", 0, nil, "unit"},
	} {
		r := liana(strings.Fields("import " + c.command + " --addr " + addr + " " + writeTempFile(t, c.text))...)
		t.Run(c.command, func(t *testing.T) {
			r.expect(t, c.code, c.want...)
			if c.unwanted != "" && strings.Contains(r.stderr, c.unwanted) {
				t.Errorf("unwanted %q in:\n%s", c.unwanted, r.stderr)
			}
		})
	}
}
