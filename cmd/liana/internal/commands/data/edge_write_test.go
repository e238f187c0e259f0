package data_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/lianatest"
)

func TestWriteOptions(t *testing.T) {
	for _, ids := range []string{"", ", ids: string"} {
		srv := lianatest.Start(t, lianatest.WithSchema(`
time_zones: [{name: Asia/Tokyo}]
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
			{"edge delete user:1 like note:1 --request-id early --return-count", 0, "COUNT no 0 "},
			{"edge add user:1 like note:1 --return-count --request-id a --quota q=1/366d", 0,
				"CHANGED COUNT REMAINING RESETS yes 1 0 20"},
			{"edge delete user:1 like note:1 --request-id early --return-count", 0, "COUNT no 1 "},
			{"edge add user:1 like note:1 --quota q=1/366d", 0, "RESETS no 0 20"},
			{"edge add user:1 like note:2 --quota q=1/1s", 1, "with 0 remaining"},
			{"edge toggle user:1 like note:2 --quota q=1/366d", 1, "reason: QUOTA_EXCEEDED limit: 1"},
			{"edge toggle user:1 like note:1 --return-count --quota q=1/366d", 0, "RESETS no 0 0 20"},
			{"edge add user:1 like note:1 --return-count --request-id a --quota q=1/366d", 0, "RESETS yes 0 "},
			{"edge add user:1 like note:2 --request-id a", 1, "REQUEST_ID_REUSED"},
			{"edge add user:1 like note:1 --upsert", 0, "CHANGED CREATED yes yes "},
			{"edge add user:1 like note:1 --upsert --prop r=heart", 0, "CREATED yes no "},
			{"edge get user:1 like note:1", 0, `{"r":"heart"}`},
			{"edge add user:2 like note:1 --return-count", 0, "COUNT yes 2 "},
			{"edge update user:2 like note:1 --time now --return-count", 0, "COUNT yes 2 "},
			{"edge toggle user:1 like comment:1 --return-count", 0, "COUNT yes 1 "},
			{"edge add user:1 like note:3", 1, `max_out_degree of 2 for edge type "like"`},
			{"edge add user:7 like note:7 --time now --request-id z", 0, "CHANGED yes "},
			{"edge add user:7 like note:7 --time now --request-id z", 0, "CHANGED yes "},
			{"edge add user:7 like note:7 --time -1h --request-id z", 1, "use absolute times"},
			{"edge add user:1 friend user:5 --return-count", 0, "COUNT yes 1 "},
			{"edge add user:9 friend user:5 --return-count", 0, "COUNT yes 2 "},
			{"counter incr --key claps 5 --quota user:1=5/366d+08:00", 0, "VALUE CHANGED REMAINING RESETS 5 yes"},
			{"counter incr --key claps --quota user:1=5/366d+08:00", 1, `T16:00:00Z`},
			{"counter incr --key claps --quota user:2=5/366d", 0, "VALUE CHANGED REMAINING RESETS 6 yes 4 20"},

			{"edge add user:3 friend user:5 --quota q=1/1d", 1, "symmetric"},
			{"counter incr --key days 6 --quota q=5/1d@Asia/Tokyo", 1, `T15:00:00Z`},
			{"edge add user:3 like note:1 --quota q=1/1d@Europe/Paris", 1, "add its IANA name to that list"},
			{"edge add user:3 like note:1 --quota q=1/1h@Asia/Tokyo", 1, "whole days"},
			{"edge add user:3 like note:1 --quota q=0/1d", 1, "field: quota.limit"},
			{"edge add user:3 like note:1 --quota q=1/367d", 1, "field: quota.period_seconds"},
			{"edge add user:3 like note:1 --quota q=1/1d+19:00", 1, "field: quota.utc_offset_seconds"},
			{"edge add user:3 like note:1 --quota " + strings.Repeat("q", 321) + "=1/1d", 1, "field: quota.name"},
			{"edge add user:3 like note:1 --request-id " + strings.Repeat("r", 65), 1, "field: request_id"},
			{"edge add user:3 like note:1 --request-id 018bcfe5-6800-7abc-8def-0123456789ab", 1, "REQUEST_ID_TOO_OLD"},
			{"edge add user:3 like note:1 --quota 5/1d", 2, "want NAME=LIMIT/PERIOD"},
			{"edge add user:3 like note:1 --quota a=1/1d --quota b=1/1h", 2, "only one quota"},
			{"edge add user:3 like note:1 --return-count --ack forward", 2, "cannot be used together"},
			{"counter incr --key claps -1 --quota q=5/1d", 1, "field: increment.delta"},
			{"counter incr --key claps --quota q=5/0d", 1, "field: increment.quota.period_seconds"},
			{"edge count note:1 like --in --linearizable", 0, "2"},
		} {
			r := clitest.Run(strings.Fields("--addr " + srv.Addr + " " + step.line)...)
			got := strings.Join(strings.Fields(r.Stdout+r.Stderr), " ") + " "
			if r.Code != step.code || !strings.Contains(got, step.want) {
				t.Errorf("%s%s: got exit code %d and %q, want %d and %q",
					step.line, ids, r.Code, got, step.code, step.want)
			}
		}
	}
}

func TestEdgeUpdateChangesOnlyNamedFields(t *testing.T) {
	srv := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user}, {name: note}]
edges: [{name: seen, from: user, to: note, labels: many, ttl: 3650d}]
`))
	run := func(command, flags string) (int, string) {
		r := clitest.Run(strings.Fields("--addr " + srv.Addr + " edge " + command + " user:1 seen note:2 " + flags)...)
		return r.Code, strings.Join(strings.Fields(r.Stdout+r.Stderr), " ")
	}
	run("add", "--time 2020 --label a --prop p=1 --expire-at 2100")

	for _, step := range []struct {
		flags string
		code  int
		want  string // in the edge after a success, and otherwise in the error
	}{
		{"--prop q=2", 0, `2020-01-01T00:00:00Z a 2100-01-01T00:00:00Z {"q":"2"}`},
		{"--time 2021", 0, `2021-01-01T00:00:00Z a 2100-01-01T00:00:00Z {"q":"2"}`},
		{"--label b --label c", 0, `2021-01-01T00:00:00Z b,c 2100-01-01T00:00:00Z {"q":"2"}`},
		{"--expire-at 2101", 0, `2021-01-01T00:00:00Z b,c 2101-01-01T00:00:00Z {"q":"2"}`},
		{"--prop q=" + strings.Repeat("x", 1018), 1, "field: edge.properties"},
		{"--expire-at 2022", 1, "field: edge.expire_at"},
		{"--unset labels", 0, `2021-01-01T00:00:00Z 2101-01-01T00:00:00Z {"q":"2"}`},
		{"--prop q=" + strings.Repeat("x", 1018), 0, "xxx"},
		{"--expire-at +2m", 0, "2021-01-01T00:00:00Z"},
		{"--time +4m", 1, "update the time and the expiry together"},
		{"--time +4m --unset expiry", 0, "xxx"},
		{"", 2, "nothing to change"},
		{"--unset time", 2, "want properties, labels or expiry"},
		{"--unset labels --label a", 2, "cannot be used together"},
	} {
		code, got := run("update", step.flags)
		if code == 0 {
			_, got = run("get", "--linearizable")
		}
		if code != step.code || !strings.Contains(got, step.want) {
			t.Errorf("%.40s: got exit code %d and %q, want %d and %q", step.flags, code, got, step.code, step.want)
		}
	}
}

func TestEdgeFeatures(t *testing.T) {
	srv := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user, ids: string}, {name: note}]
edges:
  - {name: reaction, from: user, to: note, inverse: reacted_by, labels: many}
  - {name: vote, from: user, to: note, labels: one, conflicts: {by_time: 1h}}
  - {name: follow, from: user, to: user}
  - {name: block, from: user, to: user, inverse: blocked_by}
rankings: [{name: top_notes, count: reacted_by}]
`))
	for _, step := range []struct {
		line string
		code int
		want string
	}{
		{"edge add user:a reaction note:7 --label heart --label fire --time 2020", 0, "CHANGED PREVIOUS yes - "},
		{"edge toggle user:b reaction note:7 --label fire --time 2021 --expire-at 2100", 0, "PREVIOUS yes - "},
		{"edge add user:c reaction note:7 --label a,b --label \x1b --expire-at +1h", 0, "PREVIOUS yes - "},
		{"edge delete user:c reaction note:7 --label a,b", 0, `PREVIOUS yes "a,b" `},
		{"edge get user:a reaction note:7", 0,
			"LABELS PROPERTIES user:a reaction note:7 2020-01-01T00:00:00Z fire,heart"},
		{"edge list note:7 reacted_by --label fire", 0, "LABELS EXPIRES PROPERTIES " +
			"user:b reaction note:7 2021-01-01T00:00:00Z fire 2100-01-01T00:00:00Z " +
			"user:a reaction note:7 2020-01-01T00:00:00Z fire,heart -"},
		{"edge count note:7 reaction --in --label fire", 0, "2"},
		{"edge count note:7 reaction --in --by-label", 0, `LABEL COUNT fire 2 "\x1b" 1 heart 1`},
		{"edge count note:7 reaction --in --by-label --limit 1", 0, "LABEL COUNT fire 2 (other) 2"},
		{"edge count note:7 reaction --in --by-label -o json", 0, `"label": "fire", "count": "2"`},
		{"vertex get note:7 note:8 --count reacted_by=heart --top-labels reaction:in --newest reacted_by --limit 2 " +
			"--viewer user:a --has reaction --details", 0,
			`note:7 1 fire=2,"\x1b"=1,(other)=1 user:c,user:b yes 2020-01-01T00:00:00Z fire,heart note:8 0 - - no - - -`},

		{"ranking list", 0, "top_notes"},
		{"ranking list -o json", 0, `{ "rankings": [ "top_notes" ] }`},
		{"ranking get top_notes --limit 1001", 1, "field: limit"},

		{"edge add user:a vote note:7 --label up --time -2h", 1, "--allow-old"},
		{"edge delete user:a vote note:7 --time -2h", 1, "period of 1h"},
		{"edge add user:a vote note:7 --label up --time -2h --allow-old", 0, "PREVIOUS yes - "},
		{"edge update user:a vote note:7 --label down", 1, "use an add"},
		{"edge update user:a vote note:7 --label down --time now --unset properties,expiry", 1, "use an add"},
		{"edge add user:a vote note:7 --label down --time -90m --allow-old", 0, "PREVIOUS yes up "},
		{"edge delete user:a vote note:7 --time 2020-01-01 --allow-old", 2, "no time zone"},
		{"edge delete user:a vote note:7 --time -2h --allow-old", 0, "PREVIOUS no down "},
		{"edge delete user:a follow user:b --time -2h", 1, "conflicts.by_time"},

		{"edge add user:b block user:a", 0, "CHANGED yes "},
		{"edge add user:a follow user:b --if-absent block --if-absent blocked_by", 1,
			`conditions[1] requires no edge of type "block" from the destination to the source`},
		{"edge add user:a follow user:b --if-exists block", 1, `an edge of type "block" from the source to`},
		{"edge add user:a reaction note:7 --if-exists vote:in", 1, "add or remove the suffix in TYPE:in"},
		{"edge count note:7 reaction", 1, "hint: add or remove --in"},
		{"export vertices --vertex-type note --count reaction", 1, "add or remove the suffix in TYPE:in"},
		{"vertex get note:7 --count reaction", 1, "add or remove the suffix in TYPE:in"},
		{"edge add user:a follow user:b --expire-at 1900000000ms", 1, "seconds by 1000000 (allowed"},
		{"edge toggle user:a follow user:b --if-absent block:in", 1, "CONDITION_FAILED"},
		{"edge add user:a follow user:b --if-exists block:in", 0, "CHANGED yes "},
		{"edge update user:a follow user:b --time now --if-exists block", 1, "CONDITION_FAILED"},
		{"edge delete user:a follow user:b --if-exists block", 1, "CONDITION_FAILED"},

		{"edge clear note:7 reaction --in --until 2021-01-01 --wait", 2, "write 2021-01-01T00:00:00Z"},
		{"edge clear note:7 reaction --in --since 30s --wait", 2, "such as -30s"},
		{"edge clear note:7 reaction --in --until 2021-01-01T08:00:00+08:00 --wait", 0, "note:7 cleared 1 1"},
		{"edge count note:7 reaction --in --linearizable", 0, "2"},

		{"edge add user:a follow user:b --if-exists block:up", 2, "want TYPE or TYPE:in"},
		{"edge add user:a follow user:b --expire-at soon", 2, "--expire-at: want"},
		{"edge list user:a reaction --label a --label b", 2, "exactly one label"},
		{"edge count user:a reaction --label=", 2, "exactly one label"},
		{"edge count user:a reaction --limit 3", 2, "--by-label"},
		{"edge clear user:a reaction --until=", 2, "--until: want"},
		{"vertex get note:7 --newest reacted_by=", 2, "--newest: want"},
	} {
		r := clitest.Run(strings.Fields("--addr " + srv.Addr + " " + step.line)...)
		got := strings.Join(strings.Fields(r.Stdout+r.Stderr), " ") + " "
		if r.Code != step.code || !strings.Contains(got, step.want) {
			t.Errorf("%s: got exit code %d and %q, want %d and %q", step.line, r.Code, got, step.code, step.want)
		}
	}
}
