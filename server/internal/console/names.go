package console

import (
	"cmp"
	"net"
	"strings"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// nodeNames maps node IDs to the addresses by which the console names the nodes.
type nodeNames map[string]string

// nameNodes names each node by its gRPC address, or by its peer address if the former is a wildcard.
// If a node shares that address with a current member, its name also has its ID. cluster may be nil.
func nameNodes(cluster *pb.GetClusterResponse) nodeNames {
	names := nodeNames{}
	members := map[string]int{}
	for _, n := range cluster.GetNodes() {
		addr := n.GetGrpcAddr()
		if host, _, _ := net.SplitHostPort(addr); host == "" || net.ParseIP(host).IsUnspecified() {
			addr = cmp.Or(n.GetPeerAddr(), addr)
		}
		names[n.GetId()] = addr
		if n.GetState() != "removed" {
			members[addr]++
		}
	}

	for _, n := range cluster.GetNodes() {
		addr := names[n.GetId()]
		others := members[addr]
		if n.GetState() != "removed" {
			others--
		}
		if addr != "" && others > 0 {
			names[n.GetId()] += " (" + abbreviateID(n.GetId()) + ")"
		}
	}

	return names
}

// Of returns the name of a node, or its abbreviated ID if its address is unknown.
func (names nodeNames) Of(id string) string { return cmp.Or(names[id], abbreviateID(id)) }

func (names nodeNames) ofAll(ids []string) (out []string) {
	for _, id := range ids {
		out = append(out, names.Of(id))
	}
	return out
}

// In replaces the full and the abbreviated node IDs in a message with names. It does not change
// commands in backquotes, because they take IDs.
func (names nodeNames) In(message string) string {
	var pairs []string
	for id := range names {
		pairs = append(pairs, id, names.Of(id), abbreviateID(id), names.Of(id))
	}
	replacer := strings.NewReplacer(pairs...)
	parts := strings.Split(message, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = replacer.Replace(parts[i])
	}
	return strings.Join(parts, "`")
}
