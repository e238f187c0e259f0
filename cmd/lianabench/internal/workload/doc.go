// Package workload generates graphs and operation streams for benchmarks. All output is determined
// by a seed, so every system under test receives the same operations.
//
// The distributions come from published workloads. See parameters.go for the sources.
package workload
