package scenario

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// A storeShape describes the initial data of a layout.
type storeShape struct {
	users       int
	activeUsers int // the users that make calls
	limitMemory bool
}

// notesPerUser is the ratio of notes to users, both in a store and in its active part.
const notesPerUser = 5

func storeShapes() map[string]storeShape {
	return map[string]storeShape{
		"small":         {users: 10_000, activeUsers: 10_000},
		"medium":        {users: 150_000, activeUsers: 150_000},
		"beyond-memory": {users: 1_000_000, activeUsers: 100_000, limitMemory: true},
	}
}

// A layout is a set of equal, independent clusters that receive their load at the same time.
type layout struct {
	clusters int
	nodes    int // storage nodes per cluster
	gateways int
	store    string
	options  target.LianaOptions
}

// servingNodes returns the number of nodes in each cluster to which clients connect.
func (l *layout) servingNodes() int { return cmp.Or(l.gateways, l.nodes) }

// parseLayout returns the layout with a name such as "gateways-4+baseline".
func (c *scaleOutConfig) parseLayout(name string) (*layout, error) {
	const syntax = `^(?:(alone|control|cached)|(gateways|copies|divided)-([1-9]\d?))(?:\+baseline|\+small|\+tenth)*$`
	match := regexp.MustCompile(syntax).FindStringSubmatch(name)
	if match == nil {
		return nil, fmt.Errorf("unknown layout %q; --help lists the layouts", name)
	}
	n, _ := strconv.Atoi(match[3]) // Only the layouts that have a number use it.

	l := &layout{clusters: 1, nodes: 3, store: c.storeOf(name), options: c.Liana}
	l.options.Mix = c.mix
	switch match[1] + match[2] {
	case "control":
		l.clusters = 4
	case "cached", "gateways":
		l.gateways = n
		l.options.Cached = true
	case "copies":
		l.nodes = n
	case "divided":
		l.nodes = n
		l.options.Shards = n / 3
		l.options.ReadReplicas = "0"
	}
	if l.nodes%3 != 0 {
		return nil, fmt.Errorf("the number of nodes in %s is not a multiple of 3", name)
	}

	if target.HasOption(name, "baseline") {
		if c.Baseline == "" {
			return nil, fmt.Errorf("%s needs --baseline, the directory of the other build", name)
		}
		l.options.Binary = filepath.Join(c.Baseline, "lianad")
	}
	return l, nil
}

// storeOf returns the name of the named layout's store.
func (c *scaleOutConfig) storeOf(name string) string {
	if target.HasOption(name, "small") {
		return "small"
	}
	return c.store
}

// settingsOf returns the configuration file of the named layout's nodes.
func (c *scaleOutConfig) settingsOf(name string) string {
	// These settings shorten the creation of a cluster, and keep the scrub out of the rounds.
	settings := "cluster: {max_concurrent_moves: 16, scrub_interval: 0s}\n"
	if target.HasOption(name, "tenth") {
		activeNotes := storeShapes()[c.storeOf(name)].activeUsers * notesPerUser
		settings += fmt.Sprintf("cache: {max_count_copies: %d}\n", activeNotes/10)
	}
	return settings
}

// referenceOf returns the name of the layout with which the named one is compared.
func referenceOf(name string) string {
	if target.HasOption(name, "small") {
		return "alone+small"
	}
	return "alone"
}
