package commands

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/server/lianatest"
)

func TestWriteOptions(t *testing.T) {
	for _, ids := range []string{"", ", ids: string"} {
		srv := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user`+ids+`}, {name: note`+ids+`}, {name: comment}]
edges:
  - {name: like, from: user, to: [note, comment], max_out_degree: 2}
  - {name: friend, from: user, to: user, symmetric: true}
`))
		for _, step := range []struct {
			line string
			code int
			want string
		}{
			{"edge delete user:1 like note:1 --request-id early --count", 0, "TOKEN no 0 "},
			{"edge add user:1 like note:1 --count --request-id a --quota q=1/366d", 0, "CHANGED COUNT TOKEN yes 1 "},
			{"edge delete user:1 like note:1 --request-id early --count", 0, "TOKEN no 1 "},
			{"edge add user:1 like note:1 --quota q=1/366d", 0, "TOKEN no "},
			{"edge toggle user:1 like note:2 --quota q=1/366d", 1, "reason: QUOTA_EXCEEDED limit: 1"},
			{"edge toggle user:1 like note:1 --count --quota q=1/366d", 0, "EXISTS COUNT TOKEN no 0 "},
			{"edge add user:1 like note:1 --count --request-id a --quota q=1/366d", 0, "TOKEN yes 0 "},
			{"edge add user:1 like note:2 --request-id a", 1, "REQUEST_ID_REUSED"},
			{"edge add user:1 like note:1 --upsert", 0, "CHANGED CREATED TOKEN yes yes "},
			{"edge add user:1 like note:1 --upsert --prop r=heart", 0, "TOKEN yes no "},
			{"edge get user:1 like note:1", 0, `{"r":"heart"}`},
			{"edge add user:2 like note:1 --count", 0, "TOKEN yes 2 "},
			{"edge update user:2 like note:1 --count", 0, "TOKEN yes 2 "},
			{"edge toggle user:1 like comment:1 --count", 0, "TOKEN yes 1 "},
			{"edge add user:1 like note:3", 1, `max_out_degree of 2 for edge type "like"`},
			{"edge add user:7 like note:7 --time now --request-id z", 0, "TOKEN yes "},
			{"edge add user:7 like note:7 --time now --request-id z", 0, "TOKEN yes "},
			{"edge add user:7 like note:7 --time -1h --request-id z", 1, "use absolute times"},
			{"edge add user:1 friend user:5 --count", 0, "TOKEN yes 1 "},
			{"edge add user:9 friend user:5 --count", 0, "TOKEN yes 2 "},
			{"counter incr --key claps 5 --quota user:1=5/366d+08:00", 0, "TOKEN 5 yes"},
			{"counter incr --key claps --quota user:1=5/366d+08:00", 1, `T16:00:00Z`},
			{"counter incr --key claps --quota user:2=5/366d", 0, "TOKEN 6 yes"},

			{"edge add user:3 friend user:5 --quota q=1/1d", 1, "symmetric"},
			{"edge add user:3 like note:1 --quota q=0/1d", 1, "field: quota.limit"},
			{"edge add user:3 like note:1 --quota q=1/367d", 1, "field: quota.period_seconds"},
			{"edge add user:3 like note:1 --quota q=1/1d+19:00", 1, "field: quota.utc_offset_seconds"},
			{"edge add user:3 like note:1 --quota " + strings.Repeat("q", 321) + "=1/1d", 1, "field: quota.name"},
			{"edge add user:3 like note:1 --request-id " + strings.Repeat("r", 65), 1, "field: request_id"},
			{"edge add user:3 like note:1 --request-id 018bcfe5-6800-7abc-8def-0123456789ab", 1, "REQUEST_ID_TOO_OLD"},
			{"edge add user:3 like note:1 --quota 5/1d", 2, "want NAME=LIMIT/PERIOD"},
			{"edge add user:3 like note:1 --quota a=1/1d --quota b=1/1h", 2, "only one quota"},
			{"edge add user:3 like note:1 --count --wait forward", 2, "cannot be used together"},
			{"counter incr --key claps -1 --quota q=5/1d", 1, "field: increment.delta"},
			{"counter incr --key claps --quota q=5/0d", 1, "field: increment.quota.period_seconds"},
			{"edge count note:1 like --in --linearizable", 0, "2"},
		} {
			r := liana(strings.Fields("--addr " + srv.Addr + " " + step.line)...)
			got := strings.Join(strings.Fields(r.stdout+r.stderr), " ")
			if r.code != step.code || !strings.Contains(got, step.want) {
				t.Errorf("%s%s: got exit code %d and %q, want %d and %q",
					step.line, ids, r.code, got, step.code, step.want)
			}
		}
	}
}
