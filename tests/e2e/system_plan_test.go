package e2e

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/server/testenv/redistest"
)

// systemConfig is the kind of deployment that a seed runs, or that an operation needs.
type systemConfig struct {
	cluster bool // three nodes instead of one
	cache   bool
	divided bool // the cluster has dividedNodes storage nodes, and each lacks some shards
	// A simulation has these only if its procedure needs them.
	sink     bool
	shortLog bool // change logs are short, and disks can be filled

	realRedis *redistest.Server // the cache of a simulation; see redisBridge
}

func systemConfigs() []systemConfig {
	return []systemConfig{{}, {cache: true}, {cluster: true}, {cluster: true, cache: true}}
}

func (c systemConfig) provides(needs systemConfig) bool {
	return (c.cluster || !needs.cluster) && (c.cache || !needs.cache)
}

// systemFault injects a fault, waits, and ends the fault.
type systemFault struct {
	name   string
	needs  systemConfig
	inject func(*systemRun, *rand.Rand)
}

// systemRestarts are the faults that make nodes reload their state from disk.
func systemRestarts() []systemFault {
	restart := func(end func(*clusterNode), all bool) func(*systemRun, *rand.Rand) {
		return func(s *systemRun, rng *rand.Rand) {
			nodes := s.cluster.nodes
			if !all {
				nodes = []*clusterNode{drawFrom(rng, s.storageNodes()...)}
			}
			s.restartNodes(nodes, end)
		}
	}
	return []systemFault{
		{name: "restart", inject: restart((*clusterNode).stop, false)},
		{name: "kill all", inject: restart((*clusterNode).kill, true)},
		{name: "power cut", inject: (*systemRun).cutAllPower},
	}
}

func (s *systemRun) restartNodes(nodes []*clusterNode, end func(*clusterNode)) {
	for _, n := range nodes {
		end(n)
	}
	var launched []*process
	for _, n := range nodes {
		launched = append(launched, n.launch("--peer-addr", n.peer))
	}
	for i, n := range nodes {
		n.waitForStart(launched[i])
	}
}

func systemFaults() []systemFault {
	faults := append(systemRestarts(), systemFault{
		"Redis faults", systemConfig{cache: true}, func(s *systemRun, rng *rand.Rand) {
			for _, n := range shuffledCopy(rng, redisNemeses())[:2] {
				s.logf("  Redis fault: %s", n.name)
				n.inject(s.cache, rng)
			}
		},
	})
	faults = append(faults, systemFault{"two power cuts", systemConfig{cluster: true}, (*systemRun).cutPowerTwice})
	for _, n := range nemeses() {
		if n.name == "move" { // This fault would cancel the "drain" admin operation, which covers moves.
			continue
		}
		needs := systemConfig{cluster: !slices.Contains([]string{"kill", "pause", "split", "skew", "stall"}, n.name)}
		faults = append(faults, systemFault{
			n.name, needs, func(s *systemRun, rng *rand.Rand) { n.inject(s.cluster, rng) },
		})
	}
	return append(faults, systemPartitions()...)
}

// systemRound combines an admin operation, a fault and client operations.
type systemRound struct {
	admin adminOp
	fault systemFault
	// In a sequential round, the admin operation is followed by a few writes, a restart and more
	// operations. The restart thus reloads state that is only partly initialized; steady traffic
	// would have finished initializing it. In other rounds everything runs concurrently.
	sequential bool
}

func (r systemRound) String() string {
	if r.sequential {
		return fmt.Sprintf("%q, then fault %q", r.admin.name, r.fault.name)
	}
	return fmt.Sprintf("%q during fault %q", r.admin.name, r.fault.name)
}

// systemPlan returns the configuration and the rounds of a seed. Seeds come in groups (0 to 3, 4 to 7, and so
// on) with one seed per configuration. Each group runs every fault, and runs every admin operation in both a
// sequential and a concurrent round. The default seeds therefore cover newly added faults and operations.
func systemPlan(seed int64) (systemConfig, []systemRound) {
	configs := systemConfigs()
	group, member := uint64(seed)/uint64(len(configs)), uint64(seed)%uint64(len(configs))
	rng := rand.New(rand.NewSource(int64(group)))
	admin, faults := shuffledCopy(rng, systemAdminOps()), shuffledCopy(rng, systemFaults())
	var rounds []systemRound
	for i := range max(len(admin), len(faults)) {
		rounds = append(rounds, systemRound{admin: admin[i%len(admin)], fault: faults[i%len(faults)]})
	}
	for _, op := range admin {
		rounds = append(rounds, systemRound{op, drawFrom(rng, systemRestarts()...), true})
		if op.replacesState {
			// Always have one replica reload the new state while the others keep it in memory.
			op.needs.cluster = true
			rounds = append(rounds, systemRound{op, systemRestarts()[0], true})
		}
	}
	plans := map[systemConfig][]systemRound{}
	for _, r := range shuffledCopy(rng, rounds) {
		suitable := slices.DeleteFunc(systemConfigs(), func(c systemConfig) bool {
			return !c.provides(r.admin.needs) || !c.provides(r.fault.needs)
		})
		suitable = shuffledCopy(rng, suitable)
		c := suitable[0]
		if group == 0 { // Keep the default seeds fast by giving single-node setups more rounds.
			c = slices.MinFunc(suitable, func(a, b systemConfig) int { return len(plans[a]) - len(plans[b]) })
		}
		plans[c] = append(plans[c], r)
	}

	// After a split, a bulk load can use only a new edge type. One default round must load the existing types.
	plan := plans[configs[member]]
	i := slices.IndexFunc(plan, func(r systemRound) bool { return r.sequential && r.admin.name == bulkLoadName })
	if group == 0 && i > 0 {
		plan[0], plan[i] = plan[i], plan[0]
	}
	return configs[member], withAutoSplit(seed, configs[member], plan)
}

// TestSystemTablesCoverEveryRPC fails if TestWholeSystem omits a public RPC that is not listed as exempt below.
func TestSystemTablesCoverEveryRPC(t *testing.T) {
	const statistics = "returns statistics that the model cannot predict"
	excused := map[string]string{
		"Activity.GetActivity": statistics, "Activity.ListHotVertices": statistics,
		"Activity.ListFinishedJobs": statistics, "Activity.ListLongest": statistics,
		"Activity.GetListShape": statistics, "Activity.GetDiagnostics": statistics,
		"Cache.ListHotKeys": statistics, "Cache.GetCacheStats": statistics,
		"Multiplexer.Multiplex":  "carries the other RPCs of the Go client; see proto/callmux",
		"Cluster.ResetClock":     "has an effect only after most clocks were wrong; see clock_test.go",
		"Cluster.PromoteRegion":  "needs a lost quorum; see promotion_test.go",
		"Backup.RepeatDeletions": "follows a promotion; see lost_deletions_test.go in cmd/liana",
		"Backup.GetDeletions": "is skipped by the imports, because the clients reuse deleted vertices; " +
			"see import_erased_test.go in cmd/liana",
		"Cluster.SwitchRegion": "needs a standby region; see regions_test.go",
		"Uploads.AbortUpload": "is called only if a fault happens to interrupt an upload; " +
			"see import_bulk_test.go in cmd/liana",
	}
	var listed []string
	for _, op := range slices.Concat(systemWrites(), systemReads()) {
		listed = append(listed, strings.Fields(op.name)...)
	}
	for _, op := range systemAdminOps() {
		listed = append(listed, strings.Fields(op.rpcs)...)
	}
	for _, check := range systemChecks() {
		listed = append(listed, strings.Fields(check.name)...)
	}
	for rpc, why := range excused {
		if slices.Contains(listed, rpc) {
			t.Errorf("%s is exercised, but also excused because it %s", rpc, why)
		}
		listed = append(listed, rpc)
	}
	public := map[string]bool{}
	addFile := func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				public[strings.TrimPrefix(string(methods.Get(j).FullName()), string(file.Package())+".")] = true
			}
		}
		return true
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("liana.v1", addFile)
	protoregistry.GlobalFiles.RangeFilesByPackage("liana.tools.v1", addFile)
	for rpc := range public {
		if !slices.Contains(listed, rpc) {
			t.Errorf("TestWholeSystem does not exercise %s: add it to systemWrites, systemReads, "+
				"systemAdminOps or systemChecks, or excuse it here", rpc)
		}
	}
	for _, rpc := range listed {
		if strings.Contains(rpc, ".") && !public[rpc] {
			t.Errorf("%s is listed, but is not a public RPC", rpc)
		}
	}
}
