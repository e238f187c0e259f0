// Package activity keeps a short history of the cluster's load and jobs, so that the console
// works without Prometheus.
//
// A Recorder holds the local node's history: one hour of request rates and latencies, and six hours
// of hot vertices. The server passes in cumulative totals every SampleInterval, so a late sample
// does not distort a rate.
//
// Peers and FinishedJobs hold what the other nodes have reported. Everything is in memory.
package activity
