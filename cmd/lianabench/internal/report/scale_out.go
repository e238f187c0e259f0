package report

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
)

// ScaleOutRow holds the results of one or more equal clusters that ran a load at the same time.
type ScaleOutRow struct {
	Mix      string `json:"mix"`
	Load     string `json:"load"`
	Clusters int    `json:"clusters"`
	Nodes    int    `json:"nodes_per_cluster"`
	// TotalCPU and BusiestCPU are the CPU times of all nodes and of a cluster's busiest node, without their
	// idle use. Both are divided by the calls of all clusters.
	TotalCPU   measure.Spread `json:"total_cpu_us"`
	BusiestCPU measure.Spread `json:"busiest_cpu_us"`
	// NodeCPU is the mean of the same for each storage node, and then for each gateway.
	NodeCPU []float64 `json:"node_cpu_us"`
	// Efficiency is the control's BusiestCPU divided by this one. It is nil for a row without a control.
	Efficiency *measure.Spread    `json:"efficiency,omitempty"`
	Rate       float64            `json:"calls_per_second"`
	P50        float64            `json:"p50_us"`
	P99        float64            `json:"p99_us"`
	Events     map[string]float64 `json:"events_per_call"`
	// HitPercent is the share of the lookups that used the cache, multiplied by the share of their entries that
	// it had. It is nil if no lookup used a cache.
	HitPercent *float64 `json:"hit_percent,omitempty"`
}

func (t *tableWriter) writeScaleOut(rows []ScaleOutRow) {
	if len(rows) == 0 {
		return
	}

	const keys = "mix\tload\tnodes\t"
	names := slices.Sorted(maps.Keys(rows[0].Events))
	var costs, events, byNode, hits []string
	for _, r := range rows {
		nodes := strconv.Itoa(r.Nodes)
		if r.Clusters > 1 {
			nodes = fmt.Sprintf("%d × %d", r.Clusters, r.Nodes)
		}

		efficiency := ""
		if r.Efficiency != nil {
			efficiency = formatSpread(*r.Efficiency)
		}
		costs = append(costs, strings.Join([]string{
			r.Mix, r.Load, nodes, efficiency, formatSpread(r.BusiestCPU), formatSpread(r.TotalCPU),
			Number(r.Rate), Micros(r.P50), Micros(r.P99),
		}, "\t"))

		cells := []string{r.Mix, r.Load, nodes}
		for _, name := range names {
			cells = append(cells, fmt.Sprintf("%.3f", r.Events[name]))
		}
		events = append(events, strings.Join(cells, "\t"))

		byNode = append(byNode, fmt.Sprintf("%s\t%s\t%s\t%.1f", r.Mix, r.Load, nodes, r.NodeCPU))
		if r.HitPercent != nil {
			hits = append(hits, fmt.Sprintf("%s\t%s\t%s\t%.1f%%", r.Mix, r.Load, nodes, *r.HitPercent))
		}
	}

	t.writeTable("Capacity", keys+"efficiency\tbusiest µs/call\ttotal µs/call\tcalls/s\tp50\tp99", costs)
	t.writeTable("CPU by node", keys+"µs/call", byNode)
	t.writeTable("Events per call", keys+strings.Join(names, "\t"), events)
	if len(hits) > 0 {
		t.writeTable("Cache", keys+"hit rate", hits)
	}
}
