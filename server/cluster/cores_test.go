package cluster

import (
	"math"
	"os"
	"testing"
	"testing/fstest"

	"github.com/prometheus/procfs"
)

func TestCPULimit(t *testing.T) {
	v1 := procfs.Cgroup{HierarchyID: 3, Controllers: []string{"cpu", "cpuacct"}, Path: "/pod/node"}
	v2 := procfs.Cgroup{Path: "/pod/node"}
	unlimited := math.Inf(1)

	for _, test := range []struct {
		name         string
		group        procfs.Cgroup
		fsType, root string
		files        map[string]string
		want         float64
	}{
		{"version 2", v2, "cgroup2", "/", map[string]string{"pod/node/cpu.max": "250000 100000\n"}, 2.5},
		{"no limit", v2, "cgroup2", "/", map[string]string{"pod/node/cpu.max": "max 100000\n"}, unlimited},
		{"namespace", procfs.Cgroup{Path: "/"}, "cgroup2", "/", map[string]string{"cpu.max": "50000 100000\n"}, 0.5},
		{
			"lower limit of the parent", v2, "cgroup2", "/",
			map[string]string{"pod/cpu.max": "100000 100000\n", "pod/node/cpu.max": "400000 100000\n"}, 1,
		},
		{"mount of another group", v2, "cgroup2", "/other", map[string]string{"cpu.max": "1000 100000\n"}, unlimited},
		{
			"version 1 in a container", v1, "cgroup", "/pod/node",
			map[string]string{"cpu.cfs_quota_us": "150000\n", "cpu.cfs_period_us": "100000\n"}, 1.5,
		},
		{
			"version 1 without a limit", v1, "cgroup", "/pod/node",
			map[string]string{"cpu.cfs_quota_us": "-1\n", "cpu.cfs_period_us": "100000\n"}, unlimited,
		},
	} {
		files := fstest.MapFS{}
		for name, text := range test.files {
			files[name] = &fstest.MapFile{Data: []byte(text)}
		}
		mount := &procfs.MountInfo{
			FSType: test.fsType, Root: test.root, MountPoint: t.TempDir(), SuperOptions: map[string]string{"cpu": ""},
		}
		if err := os.CopyFS(mount.MountPoint, files); err != nil {
			t.Fatal(err)
		}

		if got := cpuLimit([]procfs.Cgroup{test.group}, []*procfs.MountInfo{mount}); got != test.want {
			t.Errorf("%s: got a limit of %v cores, want %v", test.name, got, test.want)
		}
	}
}
