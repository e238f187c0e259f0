package measure

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// Machine describes the hardware and software that a benchmark ran on.
type Machine struct {
	Cores      int     `json:"cores"`
	CPU        string  `json:"cpu"`
	MemoryMiB  uint64  `json:"memory_mib"`
	Kernel     string  `json:"kernel"`
	Go         string  `json:"go"`
	FileSystem string  `json:"file_system"`
	FsyncP50us float64 `json:"fsync_4k_p50_us"`
	FsyncP99us float64 `json:"fsync_4k_p99_us"`
}

// fsyncProbes is the number of timed fsync calls. They take about a second on a slow disk.
const fsyncProbes = 200

// Inspect describes the machine and measures fsync latency in dir.
func Inspect(dir string) (Machine, error) {
	m := Machine{Cores: runtime.NumCPU(), Go: runtime.Version(), CPU: runtime.GOARCH, FileSystem: fileSystem(dir)}
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return m, err
	}
	if cpus, err := proc.CPUInfo(); err == nil && len(cpus) > 0 && cpus[0].ModelName != "" {
		m.CPU = cpus[0].ModelName
	}
	if mem, err := proc.Meminfo(); err == nil && mem.MemTotalBytes != nil {
		m.MemoryMiB = *mem.MemTotalBytes >> 20
	}
	if release, err := proc.SysctlStrings("kernel.osrelease"); err == nil {
		m.Kernel = strings.Join(release, " ")
	}

	h := NewHistogram()
	f, err := os.CreateTemp(dir, "fsync-")
	if err != nil {
		return m, fmt.Errorf("measure fsync: %w", err)
	}
	defer func() {
		_ = f.Close()
		_ = os.Remove(f.Name())
	}()

	block := make([]byte, 4096)
	for range fsyncProbes {
		start := time.Now()
		if _, err := f.Write(block); err != nil {
			return m, fmt.Errorf("measure fsync: %w", err)
		}
		if err := f.Sync(); err != nil {
			return m, fmt.Errorf("measure fsync: %w", err)
		}
		RecordLatency(h, time.Since(start))
	}

	m.FsyncP50us, m.FsyncP99us = Micros(h, 50), Micros(h, 99)
	return m, nil
}

// FreeDisk returns the number of bytes that are available on the file system that contains dir.
func FreeDisk(dir string) (uint64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("cannot determine the free disk space in %s: %w", dir, err)
	}
	return st.Bavail * uint64(st.Bsize), nil
}

// fileSystem returns the type of the file system that contains dir.
func fileSystem(dir string) string {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return "unknown"
	}
	names := map[int64]string{
		0xef53:     "ext4",
		0x58465342: "xfs",
		0x9123683e: "btrfs",
		0x01021994: "tmpfs",
		0x794c7630: "overlay",
		0x2fc12fc1: "zfs",
	}
	if name, ok := names[int64(st.Type)]; ok {
		return name
	}
	return fmt.Sprintf("%#x", st.Type)
}
