package cluster

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/shard"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
)

// Survivor describes the on-disk state of a node that remains after the cluster has lost quorum.
type Survivor struct {
	ClusterID string `json:"cluster_id"`
	Node      string `json:"node"`
	datadir.EpochState
	// Map is the newest cluster map that the node knows to be committed, encoded.
	Map []byte `json:"map"`
	// LogMaps holds the encoded maps that the log of the node's catalog replica yields, in order, without those
	// that are older than Map. They may not have been committed.
	LogMaps [][]byte              `json:"log_maps"`
	Shards  []shard.StoredReplica `json:"shards"`
	// Heads describes the node's replicas of data shards, by shard ID.
	Heads map[uint32]replica.Head `json:"heads"`
	// FirstSlots has the first slot of each shard that those replicas know of, by shard ID.
	FirstSlots map[uint32]graph.Slot `json:"first_slots"`
	// EpochEnds is Recovery.EpochEnds of the node's last promotion. The nodes that it left out may ask for their
	// lost changes only after the next one.
	EpochEnds []EpochEnd `json:"epoch_ends,omitempty"`
}

// Promotion is a decision to recover a cluster. It determines the plan, so each node can compute that by itself.
type Promotion struct {
	// Epoch is the epoch that the recovery starts. Its ID covers all inputs of the plan, so nodes that apply
	// different plans never meet.
	Epoch epoch.Epoch `json:"epoch"`
	// Region is the new primary region, or empty to keep the present one.
	Region    string     `json:"region"`
	Survivors []Survivor `json:"survivors"` // ascending by node ID
}

// NextEpochNumber returns an epoch number that exceeds all those that the survivors know. If there is none, it
// returns the last one, which no node accepts again.
func NextEpochNumber(survivors []Survivor) uint32 {
	var last uint32
	for _, s := range survivors {
		last = max(last, s.LastNumber())
	}
	return min(last, math.MaxUint32-1) + 1
}

// NewPromotion returns the decision to recover from the survivors, which may be in any order.
func NewPromotion(epochNumber uint32, region string, survivors []Survivor) *Promotion {
	p := &Promotion{Region: region, Survivors: slices.Clone(survivors)}
	slices.SortFunc(p.Survivors, func(a, b Survivor) int { return cmp.Compare(a.Node, b.Node) })

	sum := sha256.Sum256(p.Encode())
	p.Epoch = epoch.Epoch{Number: epochNumber, ID: binary.BigEndian.Uint64(sum[:])}
	return p
}

const promotionFormat = 1

type promotionJSON struct {
	Format int `json:"format"`
	*Promotion
}

// Encode returns the promotion as JSON. It contains the secrets of the cluster map.
func (p *Promotion) Encode() []byte {
	text, _ := json.Marshal(promotionJSON{promotionFormat, p}) // These field types cannot fail.
	return text
}

// DecodePromotion decodes the result of Promotion.Encode.
func DecodePromotion(text []byte) (*Promotion, error) {
	decoded := promotionJSON{Promotion: new(Promotion)}
	if err := json.Unmarshal(text, &decoded); err != nil {
		return nil, fmt.Errorf("decode a promotion: %w", err)
	}
	if decoded.Format != promotionFormat {
		return nil, fmt.Errorf("the promotion has format %d, but this version of Liana reads format %d",
			decoded.Format, promotionFormat)
	}
	return decoded.Promotion, nil
}

// Survivor returns the report of a node, or nil.
func (p *Promotion) Survivor(node string) *Survivor {
	i := slices.IndexFunc(p.Survivors, func(s Survivor) bool { return s.Node == node })
	if i < 0 {
		return nil
	}
	return &p.Survivors[i]
}

// Recovery is a plan for restoring quorum after a permanent loss of nodes.
type Recovery struct {
	*Promotion
	// Newest is the newest surviving cluster map. Edits update it to match the recovered shards.
	Newest *catalog.Map
	Edits  []catalog.Edit
	// Map is the result, which every survivor must save. It skips the versions of edits that may have been lost.
	Map *catalog.Map

	LostNodes []string // only storage nodes
	// Shards lists the shards that have lost quorum in ascending order, and then the catalog. The catalog is
	// recovered even if it has a quorum, because that is how its log gets the edits.
	Shards []RecoveredShard
}

// RecoveredShard is the recovery plan for one shard.
type RecoveredShard struct {
	ID uint32
	// Newest is the most up-to-date replica and becomes the only voter.
	Newest shard.StoredReplica
	Node   string
	// The replicas in Learners stay in the group. All others must be destroyed. Others lists those that have data.
	Learners []shard.StoredReplica
	Others   []shard.StoredReplica
}

var (
	// ErrQuorumIntact means that no shard needs recovery.
	ErrQuorumIntact = errors.New("every shard has a majority among these nodes, so no recovery is needed: " +
		"start them, and remove the lost nodes with `liana cluster remove-node`")
	// ErrUnrecoverable means that the surviving nodes are inconsistent with each other, or that some
	// shard has no replica on any of them.
	ErrUnrecoverable = errors.New("these nodes cannot be recovered")
)

// Plan returns a plan that turns the surviving nodes into a working cluster. It fails if a data shard or the
// catalog has no surviving replica.
func (p *Promotion) Plan() (*Recovery, error) {
	survivors := p.Survivors
	mp, err := newestMap(survivors)
	if err != nil {
		return nil, err
	}
	if mp, err = recoveredMap(mp, survivors); err != nil {
		return nil, err
	}
	for _, s := range survivors {
		if n := mp.Node(s.Node); n == nil || n.State == catalog.Removed {
			return nil, fmt.Errorf("%w: node %s is no longer a member of the cluster", ErrUnrecoverable, s.Node)
		}
	}

	if mp, err = withMissedSplits(withoutLostSplits(mp, survivors), survivors); err != nil {
		return nil, err
	}

	r := &Recovery{Promotion: p, Newest: mp}
	if err := r.addShards(); err != nil {
		return nil, err
	}

	r.addEdits()
	if r.Map, err = mp.AfterRecovery().WithEdits(r.Edits); err != nil {
		return nil, fmt.Errorf("%w: %v", ErrUnrecoverable, err)
	}
	return r, nil
}

// withoutLostSplits returns a map in which the splits that no survivor has applied are still in progress. The catalog
// can reach a standby sooner than the log of the shard that was split.
func withoutLostSplits(mp *catalog.Map, survivors []Survivor) *catalog.Map {
	next := *mp
	next.Shards = slices.Clone(mp.Shards)

	for i := len(next.Shards) - 1; i > 0; i-- {
		parent, child := &next.Shards[i-1], next.Shards[i]

		// A young replica that has crashed may have stored nothing but its log.
		isSplit := child.Version > 0 && child.Version == parent.Version && child.ID > parent.ID
		hasChildSlots := func(s Survivor) bool {
			head := s.Heads[parent.ID]
			if head == (replica.Head{}) {
				return isSplit
			}
			return head.LastSlot == graph.Slot(child.Last)
		}
		if len(survivingReplicas(child.ID, survivors)) > 0 || !newestReplicaIs(parent.ID, survivors, hasChildSlots) {
			continue
		}

		parent.Last = child.Last
		parent.Version--
		parent.Splitting = &catalog.Split{At: child.First, New: child.ID}
		parent.Moving = nil
		next.Shards = slices.Delete(next.Shards, i, i+1)
	}
	return &next
}

// newestReplicaIs reports whether the survivor with the newest replica of a shard exists and matches.
func newestReplicaIs(id uint32, survivors []Survivor, matches func(Survivor) bool) bool {
	replicas := survivingReplicas(id, survivors)
	return len(replicas) > 0 && slices.ContainsFunc(survivors, func(s Survivor) bool {
		return s.Node == kv.NodeOf(replicas[0].Replica) && matches(s)
	})
}

// withMissedSplits returns a map that has all shards that the survivors know of. A replica may have applied a split,
// or have learned of one, although no surviving map has its start. It would send requests to the new shard forever.
func withMissedSplits(mp *catalog.Map, survivors []Survivor) (*catalog.Map, error) {
	for _, s := range survivors {
		for _, id := range slices.Sorted(maps.Keys(s.FirstSlots)) {
			first := s.FirstSlots[id]
			if mp.Shard(id) != nil {
				continue
			}

			parent := mp.ShardOf(uint16(first)).ID
			edited, err := mp.WithEdits([]catalog.Edit{
				&catalogv1.CancelMove{Shard: parent},
				&catalogv1.StartSplit{Shard: parent, At: uint32(first), New: id},
			})
			if err != nil {
				return nil, fmt.Errorf("%w: node %s knows of shard %d, but the surviving maps have missed more than "+
					"its split; restore a backup into a new cluster: %v", ErrUnrecoverable, s.Node, id, err)
			}
			mp = edited
		}
	}
	return mp, nil
}

// addShards sets r.Shards. It returns ErrQuorumIntact if the survivors can run as they are.
func (r *Recovery) addShards() error {
	// A node that cannot start needs a new epoch even if all shards have a majority.
	needed := slices.ContainsFunc(r.Survivors, func(s Survivor) bool { return s.EpochState.Check() != nil })

	for _, s := range r.Newest.Groups() {
		replicas := survivingReplicas(s.ID, r.Survivors)
		if len(replicas) == 0 {
			return fmt.Errorf("%w: among the surviving nodes, none has a replica of %s; "+
				"start a node that has one, or restore a backup into a new cluster",
				ErrUnrecoverable, catalog.ShardName(s.ID))
		}

		groups := [][]shard.StoredReplica{replicas}
		if s.Splitting != nil {
			groups = append(groups, survivingReplicas(s.Splitting.New, r.Survivors))
		}
		for _, replicas := range groups {
			lostQuorum := len(replicas) > 0 && !hasQuorum(replicas[0], s, r.Survivors)
			if lostQuorum || s.ID == catalogShard {
				r.addShard(replicas, s)
			}
			needed = needed || lostQuorum
		}
	}
	if !needed {
		return ErrQuorumIntact
	}

	slices.SortFunc(r.Shards, func(a, b RecoveredShard) int { return cmp.Compare(a.ID, b.ID) })
	return nil
}

// addEdits sets r.Edits and r.LostNodes.
func (r *Recovery) addEdits() {
	if r.Region != "" {
		r.Edits = append(r.Edits, &catalogv1.SetPrimaryRegion{Region: r.Region})
	}

	for _, s := range r.Shards {
		if r.Newest.Shard(s.ID) == nil {
			continue // A shard created by an unfinished split is not in the map yet.
		}

		var learners []string
		for _, learner := range s.Learners {
			learners = append(learners, kv.NodeOf(learner.Replica))
		}
		slices.Sort(learners)

		r.Edits = append(r.Edits,
			&catalogv1.CancelMove{Shard: s.ID},
			catalog.NewSetReplicas(s.ID, []catalog.Replica{{Node: s.Node, ID: s.Newest.Replica}}),
			&catalogv1.SetReadReplicas{Shard: s.ID, Nodes: learners})
	}

	for _, n := range r.Newest.Nodes {
		switch {
		case n.State == catalog.Removed || r.Survivor(n.ID) != nil:
		case n.Storage:
			r.LostNodes = append(r.LostNodes, n.ID)
			r.Edits = append(r.Edits, catalog.NewSetNodeState(n.ID, catalog.Leaving))
		default: // A gateway that has survived registers again.
			r.Edits = append(r.Edits, &catalogv1.DeleteGateway{Id: n.ID})
		}
	}
}

// newestMap returns the newest cluster map stored on any surviving node.
func newestMap(survivors []Survivor) (*catalog.Map, error) {
	var newest *catalog.Map
	var surviving []string
	for _, s := range survivors {
		m, err := catalog.DecodeMap(s.Map)
		if err != nil {
			return nil, fmt.Errorf("%w: cannot decode the cluster map stored on node %s: %w",
				ErrUnrecoverable, s.Node, err)
		}

		switch {
		case s.ClusterID != survivors[0].ClusterID:
			return nil, fmt.Errorf("%w: node %s belongs to cluster %s, but node %s belongs to cluster %s",
				ErrUnrecoverable, s.Node, s.ClusterID, survivors[0].Node, survivors[0].ClusterID)
		case s.Epoch != survivors[0].Epoch:
			return nil, fmt.Errorf("%w: node %s is in epoch %v, but node %s is in epoch %v; "+
				"stop the nodes of one epoch, and name them with --lost",
				ErrUnrecoverable, s.Node, s.Epoch, survivors[0].Node, survivors[0].Epoch)
		case slices.Contains(surviving, s.Node):
			return nil, fmt.Errorf("%w: node %s is listed twice", ErrUnrecoverable, s.Node)
		}

		surviving = append(surviving, s.Node)
		if newest == nil || m.Version > newest.Version {
			newest = m
		}
	}

	if newest == nil || newest.Version == 0 {
		return nil, fmt.Errorf("%w: no node has a cluster map", ErrUnrecoverable)
	}
	return newest, nil
}

// recoveredMap returns Recovery.Newest, given the newest committed map.
//
// The catalog's newest log may end before that map. It may also go beyond it, with edits that were acknowledged
// although no survivor learned that they were committed. Those count only if the log passes through the committed
// map, because the log of a deposed leader gives the same versions to other edits.
func recoveredMap(committed *catalog.Map, survivors []Survivor) (*catalog.Map, error) {
	replicas := survivingReplicas(catalog.CatalogShard, survivors)
	if len(replicas) == 0 {
		return committed, nil
	}

	keeper := slices.IndexFunc(survivors, func(s Survivor) bool { return s.Node == kv.NodeOf(replicas[0].Replica) })
	if keeper < 0 {
		return nil, fmt.Errorf("%w: replica %s belongs to no surviving node", ErrUnrecoverable, replicas[0].Replica)
	}
	logMaps := survivors[keeper].LogMaps
	encoded := committed.Encode()
	if !slices.ContainsFunc(logMaps, func(m []byte) bool { return bytes.Equal(m, encoded) }) {
		return committed, nil
	}

	last, err := catalog.DecodeMap(logMaps[len(logMaps)-1])
	if err != nil {
		return nil, fmt.Errorf("%w: cannot decode the catalog's log on node %s: %w",
			ErrUnrecoverable, survivors[keeper].Node, err)
	}
	return last, nil
}

// hasQuorum reports whether most voters in the configuration of a replica have survived. placement is the
// shard's entry in the cluster map, or that of its parent during a split.
func hasQuorum(newest shard.StoredReplica, placement *catalog.Shard, survivors []Survivor) bool {
	return shard.HasQuorum(newest.Members, survivingMembers(newest, placement, survivors))
}

// survivingMembers returns the nodes of the surviving members in the configuration of a replica. That configuration
// may be so old that a surviving node has since deleted its member. A node also counts if the map assigns the
// shard to it, because it may create its member when it applies a split.
func survivingMembers(newest shard.StoredReplica, placement *catalog.Shard, survivors []Survivor) (nodes []string) {
	for _, s := range survivors {
		hasMember := slices.ContainsFunc(s.Shards, func(r shard.StoredReplica) bool {
			isMember := slices.ContainsFunc(newest.Members, func(m shard.Member) bool { return m.Replica == r.Replica })
			return r.Shard == newest.Shard && isMember
		})
		hasAny := slices.ContainsFunc(s.Shards, func(r shard.StoredReplica) bool { return r.Shard == newest.Shard })
		mayCreate := !hasAny && placement.HasVoter(s.Node)
		if hasMember || mayCreate {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}

// survivingReplicas returns the nonempty replicas of a shard, starting with the one whose Raft log
// is most up to date.
func survivingReplicas(id uint32, survivors []Survivor) (replicas []shard.StoredReplica) {
	for _, s := range survivors {
		for _, r := range s.Shards {
			if r.Shard == id && r.LastIndex > 0 {
				replicas = append(replicas, r)
			}
		}
	}
	slices.SortFunc(replicas, newerFirst)
	return replicas
}

// addShard adds a shard to the plan. replicas must be sorted newest first.
func (r *Recovery) addShard(replicas []shard.StoredReplica, placement *catalog.Shard) {
	// Among equal logs, one in the primary region saves the first writes the trip to another region.
	region := cmp.Or(r.Region, r.Newest.PrimaryRegion)
	keeper := max(0, slices.IndexFunc(replicas, func(other shard.StoredReplica) bool {
		isEqual := other.Term == replicas[0].Term && other.LastIndex == replicas[0].LastIndex
		return isEqual && r.Newest.RegionOf(kv.NodeOf(other.Replica)) == region
	}))

	newest := replicas[keeper]
	s := RecoveredShard{ID: newest.Shard, Newest: newest, Node: kv.NodeOf(newest.Replica)}
	canElect := hasQuorum(newest, placement, r.Survivors)
	for i, other := range replicas {
		switch {
		case i == keeper:
		case mayFollow(other, newest, canElect):
			s.Learners = append(s.Learners, other)
		default:
			s.Others = append(s.Others, other)
		}
	}
	r.Shards = append(r.Shards, s)
}

// mayFollow reports whether a replica can stay in its group as a learner of the newest one. canElect tells whether
// the survivors have a quorum in the configuration of the newest replica.
//
// Two logs that end in the same term have their last entries from the same leader, so the shorter one is a prefix
// of the longer one. If they also have the same latest configuration, the replica cannot take part in an election
// that excludes the newest one, unless it is a voter and canElect is true.
func mayFollow(other, newest shard.StoredReplica, canElect bool) bool {
	if other.Term != newest.Term || other.MembersIndex != newest.MembersIndex {
		return false
	}

	i := slices.IndexFunc(newest.Members, func(m shard.Member) bool { return m.Replica == other.Replica })
	return i >= 0 && !(canElect && newest.Members[i].Voter)
}

// newerFirst orders replicas from the most to the least up-to-date log, as a Raft election does. It treats
// learners like voters, because choosing the newest log preserves the most acknowledged writes.
func newerFirst(a, b shard.StoredReplica) int {
	return cmp.Or(-cmp.Compare(a.Term, b.Term), -cmp.Compare(a.LastIndex, b.LastIndex),
		cmp.Compare(a.Replica, b.Replica))
}

// CatalogCommands returns the commands that give the recovered catalog the map r.Map.
func (r *Recovery) CatalogCommands() ([][]byte, error) {
	edits := []catalog.Edit{&catalogv1.FastForward{Map: r.Newest.AfterRecovery().Proto()}}
	var out [][]byte
	for _, e := range append(edits, r.Edits...) {
		cmd, err := catalog.EncodeCommand(catalog.AnyVersion, e)
		if err != nil {
			return nil, err
		}
		out = append(out, cmd)
	}
	return out, nil
}
