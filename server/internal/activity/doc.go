// Package activity keeps a short history of a node's load, so that the console and `liana top` work
// without Prometheus. It holds one hour of request rates and latencies and six hours of reads and
// writes per slot range, in about 1 MB of memory.
//
// The server passes in cumulative totals every SampleInterval, so the request path does no extra
// work and a late sample does not distort a rate. The history is lost on restart.
package activity
