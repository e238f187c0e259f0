package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
)

// powerCutsEnv makes a process under test track its unsynced data, and simulate a power cut on SIGUSR2.
const powerCutsEnv = "LIANAD_TEST_POWER_CUTS"

// These suffixes of a data directory's path name the files of a power cut. The test writes a random seed
// and the percentage of unsynced data to keep to the first. The process leaves its stores in the second.
const (
	powerCutArgsSuffix  = ".cut"
	powerCutImageSuffix = ".image"
)

// storeDirs returns the Pebble directories of a node. A power cut affects only these, because the node
// syncs its other files before it relies on them.
func storeDirs(dataDir string) []string {
	return []string{filepath.Join(dataDir, "state"), filepath.Join(dataDir, "log")}
}

// withPowerCuts wraps the disk of a process under test if powerCutsEnv is set.
func withPowerCuts(disk pebblekv.FS) pebblekv.FS {
	flag := slices.Index(os.Args, "--data-dir")
	if os.Getenv(powerCutsEnv) == "" || flag < 0 {
		return disk
	}
	exitOn := func(err error) {
		if err != nil {
			fmt.Fprintf(os.Stderr, "power cut: %v\n", err)
			os.Exit(exitFailed)
		}
	}
	dir, cut := os.Args[flag+1], make(chan os.Signal, 1)
	files, err := pebbletest.NewPowerCutFS(disk, storeDirs(dir)...)
	exitOn(err)
	signal.Notify(cut, syscall.SIGUSR2)
	go func() {
		<-cut
		args, err := os.ReadFile(dir + powerCutArgsSuffix)
		exitOn(err)
		var seed uint64
		var keepPercent int
		_, err = fmt.Sscan(string(args), &seed, &keepPercent)
		exitOn(err)
		exitOn(files.Cut(dir, dir+powerCutImageSuffix, seed, keepPercent))
		exitOn(syscall.Kill(os.Getpid(), syscall.SIGKILL))
	}()
	return files.FS()
}

// cutPower ends the nodes at the same time, discards some or all of their unsynced data, and restarts them.
func (s *systemRun) cutPower(rng *rand.Rand, nodes ...*clusterNode) {
	must := func(err error) {
		if err != nil {
			s.t.Fatalf("power cut: %v", err)
		}
	}
	for _, n := range nodes {
		keepPercent := drawFrom(rng, 0, 0, 50, 90)
		s.logf("  node %s keeps %d%% of its unsynced data", n.peer, keepPercent)
		if simulation != nil {
			n.cutSimulatedPower(keepPercent)
			continue
		}
		must(os.WriteFile(n.dir+powerCutArgsSuffix, fmt.Append(nil, rng.Uint64(), keepPercent), 0o600))
	}
	if simulation != nil {
		s.restartNodes(nodes, func(*clusterNode) {})
		return
	}
	for _, n := range nodes {
		n.markDown().signal(syscall.SIGUSR2)
	}
	var launched []*process
	for _, n := range nodes {
		must(checkOneOf("exit code", n.daemon().wait(), -1))
		for i, image := range storeDirs(n.dir + powerCutImageSuffix) {
			dir := storeDirs(n.dir)[i]
			must(os.RemoveAll(dir))
			if err := os.Rename(image, dir); !errors.Is(err, fs.ErrNotExist) { // A gateway has no stores.
				must(err)
			}
		}
		launched = append(launched, n.launch("--peer-addr", n.peer))
	}
	for i, n := range nodes {
		n.waitForStart(launched[i])
	}
}

func (s *systemRun) cutAllPower(rng *rand.Rand) { s.cutPower(rng, s.cluster.nodes...) }

// cutPowerTwice cuts the power of one node, and of all nodes while that one is catching up.
func (s *systemRun) cutPowerTwice(rng *rand.Rand) {
	s.cutPower(rng, drawFrom(rng, s.storageNodes()...))
	sleepBetween(rng, 0, 1000)
	s.cutAllPower(rng)
}
