package command

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

func runInProcess(args ...string) (code int, stdout, stderr string) {
	var out, errs strings.Builder
	code = Run(node.Host{Version: "devel"}, args, &out, &errs)
	return code, out.String(), errs.String()
}

func TestFlagsOverrideFileAndDefaults(t *testing.T) {
	file := testenv.WriteFile(t, "liana.yaml",
		"shards: 8\nlog_level: debug\nlimits:\n  max_calls: 7\nstorage:\n  change_log_age: 3h\n")
	var got node.Config
	cmd := withConfig(&cobra.Command{}, node.DefaultConfig(), func(cfg node.Config) error {
		got = cfg
		return nil
	})
	cmd.SetArgs([]string{"--config", file, "--shards", "2", "--http-addr", "127.0.0.1:0"})
	err := cmd.Execute()
	if err != nil {
		t.Fatal(err)
	}
	want := node.DefaultConfig()
	want.Shards, want.LogLevel, want.Limits.MaxCalls, want.HTTPAddr = 2, "debug", 7, "127.0.0.1:0"
	want.Storage.ChangeLogAge = 3 * time.Hour
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%+v\nwant %+v", got, want)
	}
}

func TestGatewayUsesDataDirOnlyIfSet(t *testing.T) {
	for text, want := range map[string]string{
		"": `data_dir: ""`, "data_dir: ./liana-data\n": "data_dir: ./liana-data",
	} {
		file := testenv.WriteFile(t, "liana.yaml", text)
		code, out, errs := runInProcess("config", "--config", file, "--roles", "gateway", "--join", "127.0.0.1:1")
		if code != exitOK || !strings.Contains(out, want+"\n") {
			t.Errorf("file %q: exit code %d, want 0 and the line %q in:\n%s%s", text, code, want, out, errs)
		}
	}
}

func TestConfigPrintsWhatStartWouldUse(t *testing.T) {
	code, out, errs := runInProcess("config", "--shards", "3", "--log-format", "json")
	if code != exitOK {
		t.Fatalf("exit code %d: %s", code, errs)
	}
	c := node.DefaultConfig() // Start from the defaults, because some fields have no YAML key.
	if err := c.DecodeYAML([]byte(out)); err != nil {
		t.Fatalf("the output is not a valid configuration: %v\n%s", err, out)
	}
	want := node.DefaultConfig()
	want.Shards, want.LogFormat = 3, "json"
	if complete, err := yaml.Marshal(want); err != nil || out != string(complete) {
		t.Errorf("got\n%s\nwant every key (error %v):\n%s", out, err, complete)
	}
	if !reflect.DeepEqual(c, want) {
		t.Errorf("%+v\nwant %+v", c, want)
	}
}

func TestInvalidConfigExitsWithUsageError(t *testing.T) {
	file := func(text string) []string {
		return []string{"config", "--config", testenv.WriteFile(t, "liana.yaml", text)}
	}
	cases := []struct {
		args []string
		want []string
	}{
		{file("data_dir: x\nshard: 4\n"), []string{"line 2", `unknown key "shard"`, "liana.yaml"}},
		{file("limits:\n  max_cals: 4\n"), []string{"line 2", `unknown key "max_cals"`}},
		{file("shards: many\n"), []string{"line 1", "many"}},
		{
			file("cluster: {auto_split: {max_shards: 0.5}}\n"),
			[]string{"cluster.auto_split.max_shards: 0.5 is not a whole number"},
		},
		{file("stop_timeout: 10\n"), []string{"line 1", "time.Duration"}},
		{file("shards: 4\nshards: 5\n"), []string{"line 2", "already defined"}},
		{file("shards: 4\n---\nshards: 5\n"), []string{"more than one document"}},
		{file("shards: [\n"), []string{"yaml"}},
		{file("log_level: loud\nlog_format: xml\n"), []string{"log_level", "log_format"}},
		{file("storage:\n  lists:\n    split_entries: 1\n"), []string{`unknown key "lists"`}},
		{
			file("storage:\n  raft_log_bytes: 1\n  change_log_age: 1s\n"),
			[]string{"storage.raft_log_bytes", "storage.change_log_age"},
		},
		{[]string{"config", "--config", "/does/not/exist"}, []string{"/does/not/exist"}},
		{[]string{"config", "--shards", "4097"}, []string{"shards: 4097", "4096"}},
		{file("memory: lots\n"), []string{"memory", "lots", "8GiB"}},
		{file("memory: 1024\n"), []string{"memory: 1KiB", "256MiB"}},
		{[]string{"config", "--memory", "1MiB"}, []string{"memory: 1MiB", "256MiB"}},
		{[]string{"config", "--shards", "-1"}, []string{"shards"}},
		{[]string{"config", "--shards", "x"}, []string{"shards"}},
		{[]string{"config", "--grpc-addr", "0.0.0.0:7400"}, []string{"grpc_addr", "certificate", "--insecure"}},
		{[]string{"config", "--peer-addr", "0.0.0.0:7403"}, []string{"peer_addr", "cluster.tls", "--insecure"}},
		{[]string{"config", "--peer-addr", "7403"}, []string{"peer_addr"}},
		{
			[]string{"config", "--peer-addr", "0.0.0.0:7403", "--insecure", "--replication", "3"},
			[]string{"peer_addr", "reach it"},
		},
		{
			[]string{"config", "--peer-addr", "[::]:7403", "--insecure", "--join", "a:7403"},
			[]string{"peer_addr", "reach it"},
		},
		{[]string{"config", "--data-dir", ""}, []string{"data_dir"}},
		{[]string{"config", "--colour"}, []string{"--colour"}},
		{[]string{"config", "extra"}, []string{`"extra"`}},
		{[]string{"strat"}, []string{`"strat"`}},
		{[]string{"start", "--grpc-addr", ":7400"}, []string{"grpc_addr"}},
	}
	for _, c := range cases {
		code, _, errs := runInProcess(c.args...)
		if code != exitUsage {
			t.Errorf("%v: exit code %d, %s", c.args, code, errs)
		}
		for _, s := range c.want {
			if !strings.Contains(errs, s) {
				t.Errorf("%v: the error does not contain %q: %s", c.args, s, errs)
			}
		}
	}
}

func TestVersionAndHelp(t *testing.T) {
	if code, out, _ := runInProcess("--version"); code != exitOK || !strings.HasPrefix(out, "lianad version ") {
		t.Errorf("%d, %q", code, out)
	}
	if code, out, _ := runInProcess("version"); code != exitOK || !strings.HasPrefix(out, "lianad ") {
		t.Errorf("%d %q", code, out)
	}
	for _, args := range [][]string{{}, {"start", "--help"}, {"help"}} {
		if code, out, _ := runInProcess(args...); code != exitOK || !strings.Contains(out, "Usage") {
			t.Errorf("%v: %d %q", args, code, out)
		}
	}
}

func TestRedisPasswordIsNeverPrinted(t *testing.T) {
	const redisPasswordEnv = "LIANA_REDIS_PASSWORD"
	t.Setenv(redisPasswordEnv, "from-env")
	for _, wrong := range []string{"redis://:hunter2x@127.0.0.1:1", ":hunter2x@127.0.0.1:1", "hunter2x@127.0.0.1:1"} {
		code, _, errs := runInProcess("config", "--redis", wrong)
		if code != exitUsage || strings.Contains(errs, "hunter2x") || !strings.Contains(errs, redisPasswordEnv) {
			t.Errorf("%s: code %d, %s", wrong, code, errs)
		}
	}
	code, out, _ := runInProcess("config", "--redis", "127.0.0.1:1")
	if code != exitOK || strings.Contains(out, "from-env") || !strings.Contains(out, "addrs: 127.0.0.1:1") {
		t.Errorf("code %d:\n%s", code, out)
	}
}
