// Package quorum recovers a cluster that has lost a quorum, or its whole primary region.
//
// Each survivor describes its stopped replicas with [Report]. The reports make up a cluster.Promotion, which
// determines the plan, and each survivor carries out its part with [Apply]. The nodes exchange the reports, each
// through its [Agent].
//
// # Protocol
//
// The node that receives the operator's command coordinates an attempt:
//
//  1. It asks all storage nodes for reports of their running replicas, and refuses unless they yield a plan. It
//     chooses an epoch number that exceeds all those that the nodes know.
//  2. It freezes the nodes in the order of their IDs, so the first one decides between concurrent attempts. Each
//     node saves the number, and restarts its components without opening its replicas.
//  3. It collects the reports of the frozen nodes, and saves the promotion. That is the decision.
//  4. The other nodes poll for a decision. Each saves it, applies it, and starts in the new epoch.
//
// A node that has no decision runs in its old epoch again if the coordinator gives up, if the attempt times out, or
// after a crash. No failure therefore leaves a node frozen. These rules keep the cluster in one piece:
//
//   - A node saves the decision before it applies it, and finishes that work whenever it starts.
//   - A node that has missed the decision fetches it when it meets the new epoch. Apply allows for the entries that
//     its replicas have received meanwhile.
//   - A node accepts each number once. If a coordinator disappears with its decision, the next attempt therefore
//     starts a later epoch, which supersedes the coordinator if it returns.
//
// Only two attempts that have no node in common can start separate clusters. The operator must then have declared
// the nodes of each to be lost in the other.
package quorum
