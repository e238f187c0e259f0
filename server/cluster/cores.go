package cluster

import (
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
)

// usableCores returns the CPU time per second that this process can get. GOMAXPROCS alone would overstate that,
// because Go rounds a CPU limit up, and to at least 2. As in Go, the environment variable overrides the limit.
func usableCores() float64 {
	cores := float64(runtime.GOMAXPROCS(0))
	if os.Getenv("GOMAXPROCS") != "" {
		return cores
	}

	self, err := procfs.Self()
	if err != nil {
		return cores
	}

	// Without either list, no limit is found.
	groups, _ := self.Cgroups()
	mounts, _ := self.MountInfo()
	return min(cores, cpuLimit(groups, mounts))
}

// cpuLimit returns the lowest CPU limit of a process's cgroups and their visible ancestors, in cores. It returns
// infinity if there is none.
func cpuLimit(groups []procfs.Cgroup, mounts []*procfs.MountInfo) float64 {
	limit := math.Inf(1)
	for _, group := range groups {
		for _, mount := range mounts {
			_, hasCPU := mount.SuperOptions["cpu"]
			isV1 := mount.FSType == "cgroup" && hasCPU && slices.Contains(group.Controllers, "cpu")
			isV2 := mount.FSType == "cgroup2" && group.HierarchyID == 0
			dir, err := filepath.Rel(mount.Root, group.Path)
			if !(isV1 || isV2) || err != nil || !filepath.IsLocal(dir) {
				continue
			}

			for ; dir != "."; dir = filepath.Dir(dir) {
				limit = min(limit, readCPULimit(filepath.Join(mount.MountPoint, dir)))
			}
			limit = min(limit, readCPULimit(mount.MountPoint))
		}
	}
	return limit
}

// readCPULimit returns the CPU limit in the directory of a cgroup, or infinity. Version 2 has the quota and the
// period in one file, and version 1 in two. An unlimited quota is "max" or -1.
func readCPULimit(dir string) float64 {
	var fields []string
	for _, name := range []string{"cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"} {
		text, _ := os.ReadFile(filepath.Join(dir, name)) // The files of the other version are missing.
		fields = append(fields, strings.Fields(string(text))...)
	}
	if len(fields) != 2 {
		return math.Inf(1)
	}

	quota, _ := strconv.ParseFloat(fields[0], 64)
	period, _ := strconv.ParseFloat(fields[1], 64)
	if quota <= 0 || period <= 0 {
		return math.Inf(1)
	}
	return quota / period
}
