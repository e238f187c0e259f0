package server

import (
	"fmt"
	"time"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/internal/diskspace"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// NodeHealth collects the state of this node for health.Evaluate. It never waits for the network.
func (s *Server) NodeHealth(a *Attachment) health.Node {
	n := health.Node{ID: a.Node.NodeID, NotServing: a.Backend.Ready(), Replicas: a.Backend.ReplicaHealth()}
	n.Bootstrapping = a.Cluster.Bootstrapped()
	if n.Bootstrapping == nil && s.interceptor.awaitsRestore(a.Backend.Schema()) {
		n.Bootstrapping = backend.ErrRestoring
	}

	if a.Disk != nil {
		free, level := a.Disk.State()
		n.DiskLow = level != diskspace.OK
		n.DiskFree = free
	}

	n.ExhaustedLimits = s.exhaustedLimits()
	n.MedianReadLatency = s.recorder.MedianReadLatency()
	if a.Clock != nil {
		n.ClockProblem = a.Clock.Problem()
	}
	if a.BrokenLinks != nil {
		n.BrokenLinks = a.BrokenLinks()
	}
	if a.EpochConflict != nil {
		n.EpochConflict = a.EpochConflict()
	}
	if a.Incompatible != nil {
		n.IncompatiblePeers = a.Incompatible()
	}
	if a.Sink != nil {
		n.HasSink, n.Sinks = true, a.Sink.Health()
	}

	for _, x := range s.certificateExpiries(a) {
		if time.Now().After(x.RenewBy) {
			n.ExpiringCertificate = fmt.Sprintf("a certificate in %s is valid only until %s; renew it",
				x.File, x.Time.UTC().Format(time.RFC3339))
		}
	}
	return n
}

// certificateExpiries lists when the certificates of this node expire.
func (s *Server) certificateExpiries(a *Attachment) []auth.Expiry {
	if a.Certificates == nil {
		return s.certs.Expiries()
	}
	return append(s.certs.Expiries(), a.Certificates()...)
}

// recentHealth evaluates this node's current state and the last polled state of the other nodes.
func (s *Server) recentHealth() health.Report {
	a := s.attached.Load()
	switch {
	case s.interceptor.stopping.Err() != nil:
		return health.Evaluate(health.Node{NotServing: rpcerr.ErrStopping}, nil)
	case a == nil:
		return health.Evaluate(health.Node{NotServing: s.interceptor.notReady()}, nil)
	}
	return health.Evaluate(s.NodeHealth(a), a.Cluster.LastPoll())
}

// Readiness returns nil if load balancers should send requests to this node.
func (s *Server) Readiness() error { return s.recentHealth().NotReady }

// health emits the health metrics. It includes zero values, so that alerts need not handle absent series.
func (e emitter) health(r health.Report) {
	e.gauge("liana_ready", "1 if the node is ready, as /readyz reports.", boolToFloat(r.NotReady == nil))
	for _, s := range health.States() {
		e.gauge("liana_health_state",
			"1 for the current health state of the cluster as seen by this node, 0 for the others.",
			boolToFloat(s == r.State()), "state", s.String())
	}
	for _, c := range health.Conditions() {
		e.gauge("liana_health_problems",
			"Health problems that this node observes. The conditions no_quorum, under_replicated and "+
				"node_unreachable cover the whole cluster. A standby node leaves the first two and "+
				"backup_failing to the primary region.",
			float64(r.Count(c)), "condition", string(c))
	}

	e.gauge("liana_read_replica_space_low_nodes",
		"Nodes of the cluster that will drop their read replicas if their disks keep filling.",
		float64(len(r.ReadReplicaSpace.Low)))
	e.gauge("liana_read_replica_space_exhausted_nodes",
		"Nodes of the cluster that have no read replicas and lack the disk space for them.",
		float64(len(r.ReadReplicaSpace.Exhausted)))

	e.gauge("liana_standby_node", "1 if the node is outside the primary region and has no voter.",
		boolToFloat(r.IsStandbyNode))
	for _, s := range r.Standbys {
		e.gauge("liana_standby_ready", "1 if a forced promotion of the standby region would work.",
			boolToFloat(s.Problem == ""), "region", s.Region)
		if s.LagKnown {
			e.gauge("liana_standby_lag_seconds",
				"Upper bound on the age of the writes that the standby region lacks. "+
					"It is absent while that is unknown.",
				s.Lag.Seconds(), "region", s.Region)
		}
	}
}
