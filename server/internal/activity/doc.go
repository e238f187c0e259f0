// Package activity keeps a short history of the cluster's load and jobs, so that the console and
// `liana top` work without Prometheus.
//
// A Recorder holds the local node's history: one hour of request rates and latencies, and six hours
// of hot vertices and of reads and writes per slot range. The server passes in cumulative totals
// every SampleInterval, so a late sample does not distort a rate.
//
// Peers and FinishedJobs hold what the other nodes have reported. Everything is in memory and takes
// up to about 2 MB for each storage node of the cluster.
package activity
