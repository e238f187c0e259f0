package node

import (
	"reflect"
	"strings"
	"testing"

	"github.com/lianadb/liana/server"
)

func TestDefaultsAreValid(t *testing.T) {
	if err := DefaultConfig().Validate(); err != nil {
		t.Fatal(err)
	}
}

// A limit on entries would end a watcher's history long before the log has reached its size.
func TestDefaultChangeLogIsLimitedBySize(t *testing.T) {
	if c := DefaultConfig().Storage; c.ChangeLogEntries != 0 || c.ChangeLogBytes == 0 {
		t.Errorf("got limits of %d entries and %d bytes, want only the latter", c.ChangeLogEntries, c.ChangeLogBytes)
	}
}

func TestRequiredZoneMustBeSet(t *testing.T) {
	c := DefaultConfig()
	c.Cluster.RequireZone = true
	if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "cluster.require_zone is set") {
		t.Errorf("got %v, want an error that names cluster.require_zone", err)
	}
}

func TestEmptyFileKeepsDefaults(t *testing.T) {
	c := DefaultConfig()
	if err := c.DecodeYAML([]byte("# nothing\n")); err != nil || !reflect.DeepEqual(c, DefaultConfig()) {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestAddressListsMayContainSpaces(t *testing.T) {
	c := DefaultConfig()
	c.Redis.Addrs = "a:1, b:2"
	if got := server.SplitList(c.Redis.Addrs); !reflect.DeepEqual(got, []string{"a:1", "b:2"}) {
		t.Errorf("%q", got)
	}
}

func TestReadReplicasSetting(t *testing.T) {
	for text, want := range map[string]int{"auto": -1, "0": 0, "7": 7} {
		cfg := DefaultConfig()
		err := cfg.DecodeYAML([]byte("cluster: {read_replicas: " + text + "}"))
		if err != nil || int(cfg.Cluster.ReadReplicas) != want {
			t.Errorf("%s: got %d, %v; want %d", text, cfg.Cluster.ReadReplicas, err, want)
		}
	}
	for _, text := range []string{"-1", "all", "1.5", "4097"} {
		cfg := DefaultConfig()
		err := cfg.DecodeYAML([]byte("cluster: {read_replicas: " + text + "}"))
		if err == nil || !strings.Contains(err.Error(), "read_replicas") {
			t.Errorf("%s: got error %v, want one that names the setting", text, err)
		}
	}
}
